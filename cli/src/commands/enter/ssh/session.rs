//! Runs the shell or the command of an SSH session in a workload.

use protocol::ids::WorkloadKey;
use protocol::tunnel::TerminalSize;
use protocol::workload::is_variable_name;
use russh::server::Msg;
use russh::{Channel, ChannelMsg, ChannelReadHalf, ChannelWriteHalf};
use tidewater_client::{Client, ExecInput, ExecOptions, ExecOutput};
use tokio::sync::mpsc;

use crate::commands::enter::exec::exit_code;

/// The only subsystem.
pub(super) const SFTP: &str = "sftp";
/// The type of extended data that is standard error (RFC 4254, section 5.2).
const STDERR: u32 = 1;
/// The exit code with which ssh reports its own errors.
const CONNECTION_FAILED: u32 = 255;

const SHELL: &str = r#"command -v bash >/dev/null && exec bash "$@"; exec sh "$@""#;
const SFTP_SERVER: &str = r#"for folder in /usr/lib/openssh /usr/libexec/openssh /usr/lib/ssh /usr/libexec; do
  [ -x $folder/sftp-server ] && exec $folder/sftp-server
done
echo 'scp and sftp need the package openssh-sftp-server in the image: use `tidewater cp` or rsync instead' >&2; exit 127"#;

/// The requests with which a client begins a session.
struct Start {
    command: Vec<String>,
    terminal: Option<TerminalSize>,
}

pub(super) async fn serve(channel: Channel<Msg>, client: &Client, key: &WorkloadKey, worker: Option<u32>) {
    let (mut reader, writer) = channel.split();
    let Some(Start { command, terminal }) = read_start(&mut reader).await else { return };
    let options = ExecOptions { command, worker, container: None, stdin: true, tty: terminal.is_some() };
    let (sender, mut input) = mpsc::channel(4);
    let ended = tokio::select! {
        ended = Box::pin(execute(client, key, &options, &mut input, &writer)) => ended,
        _ = pass_input(reader, terminal, sender) => return,
    };
    // The client may be gone.
    let _ = finish(&writer, ended).await;
}

/// Returns `None` if the client closes the channel first.
async fn read_start(reader: &mut ChannelReadHalf) -> Option<Start> {
    let mut command = vec!["env".to_owned()];
    let mut terminal = None;
    let script = loop {
        match reader.wait().await? {
            ChannelMsg::RequestPty { term, col_width, row_height, .. } => {
                command.push(format!("TERM={term}"));
                terminal = Some(size(col_width, row_height));
            }
            // Most clients send their locale, which few images have.
            ChannelMsg::SetEnv { variable_name: name, variable_value: value, .. }
                if is_variable_name(&name) && name != "LANG" && !name.starts_with("LC_") =>
            {
                command.push(format!("{name}={value}"));
            }
            ChannelMsg::RequestShell { .. } => break None,
            ChannelMsg::Exec { command, .. } => break Some(String::from_utf8_lossy(&command).into_owned()),
            ChannelMsg::RequestSubsystem { name, .. } if name == SFTP => break Some(SFTP_SERVER.to_owned()),
            ChannelMsg::Close => return None,
            _ => {}
        }
    };
    command.extend(["sh", "-c", SHELL, "sh"].map(str::to_owned));
    command.extend(script.into_iter().flat_map(|script| ["-c".to_owned(), script]));
    Some(Start { command, terminal })
}

fn size(columns: u32, rows: u32) -> TerminalSize {
    TerminalSize { width: columns.try_into().unwrap_or(u16::MAX), height: rows.try_into().unwrap_or(u16::MAX) }
}

/// Returns once the client has closed the channel.
async fn pass_input(
    mut reader: ChannelReadHalf,
    terminal: Option<TerminalSize>,
    sender: mpsc::Sender<ExecInput>,
) -> Option<()> {
    if let Some(size) = terminal {
        sender.send(ExecInput::Resize(size)).await.ok()?;
    }
    loop {
        let input = match reader.wait().await? {
            ChannelMsg::Data { data } => ExecInput::Data(data.into()),
            // As with sshd, a terminal outlives its input.
            ChannelMsg::Eof if terminal.is_none() => ExecInput::End,
            ChannelMsg::WindowChange { col_width, row_height, .. } => ExecInput::Resize(size(col_width, row_height)),
            ChannelMsg::Close => return None,
            _ => continue,
        };
        sender.send(input).await.ok()?;
    }
}

/// Returns the command's exit code.
async fn execute(
    client: &Client,
    key: &WorkloadKey,
    options: &ExecOptions,
    input: &mut mpsc::Receiver<ExecInput>,
    writer: &ChannelWriteHalf<Msg>,
) -> anyhow::Result<i32> {
    let write = |output: ExecOutput<'_>| {
        let is_error = matches!(output, ExecOutput::Errors(_));
        let (ExecOutput::Output(bytes) | ExecOutput::Errors(bytes)) = output;
        let bytes = bytes.to_vec();
        async move { if is_error { writer.extended_data(STDERR, &bytes[..]).await } else { writer.data_bytes(bytes).await } }
    };
    let end = client.exec(key, options).await?.run_async(input, write).await?;
    Ok(exit_code(end, key)?)
}

async fn finish(writer: &ChannelWriteHalf<Msg>, ended: anyhow::Result<i32>) -> Result<(), russh::Error> {
    if let Err(error) = &ended {
        writer.extended_data(STDERR, format!("error: {error:#}\r\n").as_bytes()).await?;
    }
    writer.exit_status(ended.ok().and_then(|code| code.try_into().ok()).unwrap_or(CONNECTION_FAILED)).await?;
    writer.eof().await?;
    writer.close().await
}
