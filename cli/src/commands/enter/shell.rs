//! `tidewater shell`: submits a workload that only holds its resources, opens a terminal in it, and cancels it on exit.

use std::io::IsTerminal;
use std::time::Duration;

use protocol::ids::WorkloadKey;
use protocol::resources::Span;
use protocol::tunnel::CommandEnd;
use tidewater_client::{Client, ExecInput, ExecOptions, Execution};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::exec::{Console, explain, pass_on};
use crate::args::Global;
use crate::commands::inline::{FrameworkArg, Inline};
use crate::commands::submit::name::NameArg;
use crate::commands::submit::overrides::Basics;
use crate::commands::submit::{check_models, code};
use crate::commands::wait;
use crate::exit::Failure;
use crate::render::workload::is_terminal;
use crate::render::{Out, progress};
use crate::server::{PATIENCE_TO_CHANGE, connect};
use crate::shutdown::ShutdownSignal;

/// The workload's command. Only the first member has a terminal, so that one ends the gang with an error if no heartbeat
/// has come for five minutes, as after a laptop has gone to sleep. Its argument is the name of the heartbeat's file.
const HOLD: &str = r#"trap 'exit 0' TERM; missed=0
while [ $missed -lt 30 ]; do
  sleep 10 & wait
  if rm "${TMPDIR:-/tmp}/$0" 2>/dev/null || [ "${RANK:-0}" != 0 ]; then missed=0; else missed=$(expr $missed + 1); fi
done
echo "the terminal has been gone for 5 minutes"; exit 1"#;
/// Creates that file for each line of its input.
const BEAT: &str = r#"while read -r _; do : >"${TMPDIR:-/tmp}/$0"; done"#;
const BEAT_INTERVAL: Duration = Duration::from_secs(30);
/// The pause before a lost connection is opened again, and how often that is tried for the terminal.
const PAUSE: Duration = Duration::from_secs(2);
const TRIES: u32 = 60;
const DEFAULT_SHELL: &str = "command -v bash >/dev/null && exec bash; exec sh";
/// How long the record is kept, for `describe` and for accounts of usage.
const RECORD_TIME: Span = Span(24 * 3_600_000);

/// Arguments of `tidewater shell`.
#[derive(Debug, clap::Args)]
#[command(
    override_usage = "tidewater shell [OPTIONS] [-- COMMAND...]",
    after_help = "\
It waits in the queue like any workload, and can be preempted. The terminal runs COMMAND, by default bash or sh. When that exits, the \
workload is cancelled. After a lost connection, a new shell opens. If that fails, the workload ends by itself after 5 minutes.

Examples:
  tidewater shell --gpus 1 --image pytorch/pytorch --code .
  tidewater shell --gpus 8 --gpu H100 --time-limit 2h -- ipython"
)]
pub struct Args {
    #[command(flatten)]
    basics: Basics,
    #[command(flatten)]
    inline: Inline,
}

fn script(text: &str, argument: &str) -> Vec<String> {
    ["sh", "-c", text, argument].map(str::to_owned).into()
}

/// Runs the command.
pub async fn run(mut args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    if matches!(args.inline.framework, Some(FrameworkArg::Ray | FrameworkArg::Spark)) {
        return Err(
            Failure::input("a shell has no Ray or Spark cluster: submit one, and use `tidewater exec -it`").into()
        );
    }
    let heartbeat = format!("tidewater-shell-{}", manifest::new_uid());
    let command = std::mem::replace(&mut args.inline.command, script(HOLD, &heartbeat));
    let tty = std::io::stdin().is_terminal();
    // A command or a script must not run twice.
    let may_reopen = tty && command.is_empty();
    let command = if command.is_empty() { script(DEFAULT_SHELL, "sh") } else { command };
    let mut entry = args.inline.new_workload(global)?;
    NameArg::generated("shell").apply(&mut entry);
    args.basics.apply(&args.inline, std::slice::from_mut(&mut entry))?;
    check_models(std::slice::from_mut(&mut entry), global).await?;
    entry.workload.spec.ttl_after_finished.get_or_insert(RECORD_TIME);
    let client = connect(global, PATIENCE_TO_CHANGE)?;
    code::upload(Some(&client), std::slice::from_mut(&mut entry), out).await?;

    let mut interrupt = ShutdownSignal::new()?;
    let mut hangup = signal(SignalKind::hangup())?;
    let submitted = progress::with_spinner("waiting for the server", client.submit(&entry)).await?;
    let key = submitted.key();
    submitted.warnings.iter().for_each(|warning| out.warn(warning));
    let console = Console::new(ExecOptions { command, stdin: true, tty, ..ExecOptions::default() });
    let beat = ExecOptions { command: script(BEAT, &heartbeat), stdin: true, ..ExecOptions::default() };
    let session = async {
        wait::until_running(&client, &key, out).await?;
        // Without it, the workload would end under its user's hands.
        let first = client.exec(&key, &beat).await?;
        tokio::select! {
            end = converse(console, may_reopen, &client, &key, out) => end,
            never = keep_alive(first, &client, &key, &beat) => match never {},
        }
    };
    let limit = global.timeout.unwrap_or(Span(0));
    let ended = tokio::select! {
        end = Box::pin(session) => match end {
            Ok(None) => {
                let name = &key.name;
                let text = format!("the connection to {name} is lost; if it still runs, you have 5 minutes for `tidewater cp`");
                return Err(Failure::Workload(text).into());
            }
            Ok(end) => {
                explain(end.as_ref(), &client, &key, out).await;
                pass_on(end, &key)
            }
            Err(error) => Err(error),
        },
        () = tokio::time::sleep(Duration::from_millis(limit.0)), if global.timeout.is_some() => Err(Failure::TimedOut(limit).into()),
        () = interrupt.wait() => Err(Failure::Remote(130).into()),
        _ = hangup.recv() => Err(Failure::Remote(129).into()),
    };
    match progress::with_spinner("freeing its resources", client.cancel(&key, true)).await {
        Ok(_) => out.note(&format!("workload/{} cancelled", key.name)),
        Err(error) => {
            out.warn(&format!("{} can't be cancelled, and ends by itself within 5 minutes: {error}", key.name))
        }
    }
    ended
}

/// Runs the command. Returns `None` if its connection is lost for good.
async fn converse(
    mut console: Console,
    may_reopen: bool,
    client: &Client,
    key: &WorkloadKey,
    out: &Out,
) -> anyhow::Result<Option<CommandEnd>> {
    let mut end = console.run(client, key, out).await?;
    while end.is_none() && may_reopen {
        out.warn("the connection has ended, as it does when a token expires: opening a new shell");
        let mut tries = 0;
        end = loop {
            tokio::time::sleep(PAUSE).await;
            tries += 1;
            match console.run(client, key, out).await {
                Ok(end) => break end,
                Err(error) if tries == TRIES || client.get(key).await.is_ok_and(|object| is_terminal(&object)) => {
                    out.error(&format!("{error:#}"));
                    return Ok(None);
                }
                Err(_) => {}
            }
        };
    }
    Ok(end)
}

async fn keep_alive(
    mut execution: Execution,
    client: &Client,
    key: &WorkloadKey,
    options: &ExecOptions,
) -> std::convert::Infallible {
    let (beats, mut input) = mpsc::channel(1);
    loop {
        let beat = async {
            while beats.send(ExecInput::Data(b"\n".into())).await.is_ok() {
                tokio::time::sleep(BEAT_INTERVAL).await;
            }
        };
        tokio::select! {
            _ = execution.run(&mut input, |_| Ok::<_, ()>(())) => {}
            () = beat => {}
        }
        execution = loop {
            tokio::time::sleep(PAUSE).await;
            if let Ok(next) = Box::pin(client.exec(key, options)).await {
                break next;
            }
        };
    }
}
