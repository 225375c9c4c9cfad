//! `tidewater exec`: runs a command in a running workload.

use std::io::{IsTerminal, Write};

use protocol::ids::WorkloadKey;
use protocol::tunnel::CommandEnd;
use tidewater_client::{Client, ExecInput, ExecOptions, ExecOutput};
use tokio::sync::mpsc;

use super::terminal::{RawMode, pass_input, pass_sizes};
use super::{Member, WorkloadArg};
use crate::args::Global;
use crate::exit::Failure;
use crate::render::{Out, progress};
use crate::server::{PATIENCE_TO_READ, connect};
use crate::shutdown::ShutdownSignal;

/// Arguments of `tidewater exec`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The command runs as the job's user, with its environment and working directory, and ends with the attempt. Its exit code is passed \
on. Only the workload's submitter and admins may do this.

Examples:
  tidewater exec train -- nvidia-smi
  tidewater exec train --worker 3 -it -- bash")]
pub struct Args {
    /// The workload, as NAME or NAMESPACE/NAME
    #[arg(value_name = "NAME")]
    workload: WorkloadArg,
    #[command(flatten)]
    member: Member,
    /// Pass standard input to the command
    #[arg(long, short = 'i')]
    stdin: bool,
    /// Give the command a terminal
    #[arg(long, short)]
    tty: bool,
    /// The program and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

impl Member {
    pub(super) fn options(&self, command: Vec<String>) -> ExecOptions {
        ExecOptions { command, worker: self.worker, container: self.container.clone(), ..ExecOptions::default() }
    }
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let key = args.workload.key(global)?;
    let client = connect(global, PATIENCE_TO_READ)?;
    let tty = args.tty && args.stdin && std::io::stdin().is_terminal();
    if args.tty && !tty {
        out.warn("the command gets no terminal: that needs -i, and a terminal as standard input");
    }
    let options = ExecOptions { stdin: args.stdin, tty, ..args.member.options(args.command) };
    let mut console = Console::new(options);
    // A signal must not leave the terminal in raw mode.
    let mut signal = ShutdownSignal::new()?;
    tokio::select! {
        end = Box::pin(console.run(&client, &key, out)) => {
            let end = end?;
            explain(end.as_ref(), &client, &key, out).await;
            pass_on(end, &key)
        }
        () = signal.wait() => Err(Failure::Remote(130).into()),
    }
}

/// Says why a command was ended by a signal or lost its connection, if its workload is the reason.
pub(super) async fn explain(end: Option<&CommandEnd>, client: &Client, key: &WorkloadKey, out: &Out) {
    if !matches!(end, Some(CommandEnd::Exited(..=128)))
        && let Some(status) = client.get(key).await.ok().and_then(|object| object.status)
        && status.phase != "Running"
    {
        out.note(&format!("{}: {}: {}", key.name, status.phase, status.message));
    }
}

/// A command that gets the standard streams of this process.
pub(super) struct Console {
    options: ExecOptions,
    sender: mpsc::Sender<ExecInput>,
    input: mpsc::Receiver<ExecInput>,
    is_reading: bool,
}

impl Console {
    pub fn new(options: ExecOptions) -> Self {
        let (sender, input) = mpsc::channel(4);
        Self { options, sender, input, is_reading: false }
    }

    /// Runs the command once more. Returns `None` if the connection ends first.
    pub async fn run(&mut self, client: &Client, key: &WorkloadKey, out: &Out) -> anyhow::Result<Option<CommandEnd>> {
        let execution = progress::with_spinner("connecting", Box::pin(client.exec(key, &self.options))).await?;
        // Keys that were meant for an earlier command must not reach this one.
        while self.input.try_recv().is_ok() {}
        let _raw = self.options.tty.then(RawMode::enter).transpose()?;
        if self.options.stdin && !std::mem::replace(&mut self.is_reading, true) {
            pass_input(std::io::stdin(), self.sender.clone());
        }
        let write = |output: ExecOutput<'_>| match output {
            ExecOutput::Output(bytes) => out.bytes(bytes),
            ExecOutput::Errors(bytes) => Ok(std::io::stderr().write_all(bytes)?),
        };
        tokio::select! {
            end = execution.run(&mut self.input, write) => end,
            never = pass_sizes(&self.sender), if self.options.tty => match never? {},
        }
    }
}

/// Makes a command's exit code that of this process.
pub(super) fn pass_on(end: Option<CommandEnd>, key: &WorkloadKey) -> anyhow::Result<()> {
    match exit_code(end, key)? {
        0 => Ok(()),
        code => Err(Failure::Remote(u8::try_from(code).unwrap_or(u8::MAX)).into()),
    }
}

/// Returns the exit code of a command that has run to its end.
pub(super) fn exit_code(end: Option<CommandEnd>, key: &WorkloadKey) -> Result<i32, Failure> {
    match end {
        Some(CommandEnd::Exited(code)) => Ok(code),
        Some(CommandEnd::Failed(reason)) => {
            Err(Failure::Workload(format!("the command failed in {key}: {}", reason.replace(char::is_control, " "))))
        }
        None => Err(Failure::Workload(format!(
            "the connection to {key} ended before the command: its attempt or your access has ended, a coordinator has stopped, or the agent has lost its connection"
        ))),
    }
}
