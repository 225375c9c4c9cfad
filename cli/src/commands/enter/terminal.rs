//! The user's input and terminal while a remote command runs.

use std::io::Read;

use protocol::tunnel::TerminalSize;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tidewater_client::ExecInput;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::Sender;

/// The most input in one message.
const CHUNK: usize = 32 * 1024;

/// Passes on all that a source has. It gets its own thread, because the runtime would wait for a blocked read at exit.
pub fn pass_input(mut source: impl Read + Send + 'static, input: Sender<ExecInput>) {
    std::thread::spawn(move || {
        let mut buffer = vec![0; CHUNK];
        while let Ok(length @ 1..) = source.read(&mut buffer) {
            if input.blocking_send(ExecInput::Data(buffer[..length].to_vec())).is_err() {
                return;
            }
        }
        let _ = input.blocking_send(ExecInput::End);
    });
}

/// Passes on the terminal's size, and each change of it.
pub async fn pass_sizes(input: &Sender<ExecInput>) -> std::io::Result<std::convert::Infallible> {
    let mut changes = signal(SignalKind::window_change())?;
    loop {
        let size = tcgetwinsize(std::io::stdin())?;
        let _ = input.send(ExecInput::Resize(TerminalSize { width: size.ws_col, height: size.ws_row })).await;
        changes.recv().await;
    }
}

/// While it exists, the terminal passes each key on at once, also Ctrl-C.
pub struct RawMode(Termios);

impl RawMode {
    pub fn enter() -> std::io::Result<Self> {
        let before = tcgetattr(std::io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(std::io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = tcsetattr(std::io::stdin(), OptionalActions::Now, &self.0);
    }
}
