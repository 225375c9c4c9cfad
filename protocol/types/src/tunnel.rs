//! What a tunnel into an attempt leads to, and the channels of Kubernetes' protocol for remote commands.

use record::Record;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The WebSocket subprotocol of remote commands. Each binary message begins with the number of its channel.
pub const CHANNELS_V5: &str = "v5.channel.k8s.io";
/// Its predecessor, which can't close the input.
pub const CHANNELS_V4: &str = "v4.channel.k8s.io";
/// The channel of the command's input.
pub const STDIN: u8 = 0;
/// The channel of its output.
pub const STDOUT: u8 = 1;
/// The channel of its errors.
pub const STDERR: u8 = 2;
/// The channel of the final `Status`.
pub const STATUS: u8 = 3;
/// The channel of [`TerminalSize`]s.
pub const RESIZE: u8 = 4;
/// Closes the channel in the next byte.
pub const CLOSE: u8 = 255;
/// The most bytes of a command with its arguments.
pub const MAX_COMMAND_BYTES: usize = 32 * 1024;

/// The far end of a tunnel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Target {
    /// The worker, numbered as for logs. `None` for Ray's head, Spark's driver, or the first member that runs.
    pub worker: Option<u32>,
    /// The port or stream in that member.
    pub service: Service,
}

/// A tunnel's endpoint within a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum Service {
    /// A TCP port. The tunnel carries the bytes of one connection.
    Port(u32),
    /// A streaming subresource of its pod. The tunnel carries the bytes that follow the HTTP upgrade.
    Stream(Stream),
}

/// A request for `exec`, `attach` or `portforward`, as Kubernetes' clients send it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Stream {
    /// The subresource.
    pub subresource: Subresource,
    /// True for SPDY, false for a WebSocket.
    pub is_spdy: bool,
    /// The subprotocols that the client offers, in its order.
    pub protocols: Vec<String>,
    /// The container; by default the main one.
    pub container: Option<String>,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Whether the client sends input.
    pub stdin: bool,
    /// Whether it receives the output.
    pub stdout: bool,
    /// Whether it receives the errors.
    pub stderr: bool,
    /// Whether the command gets a terminal.
    pub tty: bool,
    /// The ports to forward, for clients that name them in the URL.
    pub ports: Vec<u32>,
}

/// A streaming subresource of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum Subresource {
    /// Runs a command.
    Exec,
    /// Connects to the main process.
    Attach,
    /// Forwards ports.
    PortForward,
}

impl Subresource {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Exec, Self::Attach, Self::PortForward];

    /// Returns its name in paths.
    pub fn name(self) -> &'static str {
        match self {
            Self::Exec => "exec",
            Self::Attach => "attach",
            Self::PortForward => "portforward",
        }
    }
}

impl Stream {
    /// Returns the value of the header `Upgrade`.
    pub fn upgrade(&self) -> &'static str {
        if self.is_spdy { "SPDY/3.1" } else { "websocket" }
    }

    /// Returns the header in which subprotocols are offered and chosen.
    pub fn protocol_header(&self) -> &'static str {
        if self.is_spdy { "x-stream-protocol-version" } else { "sec-websocket-protocol" }
    }
}

/// The size of a terminal, in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TerminalSize {
    /// The columns.
    pub width: u16,
    /// The rows.
    pub height: u16,
}

/// The end of a remote command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CommandEnd {
    /// It has exited with this code.
    Exited(i32),
    /// It could not run, for this reason.
    Failed(String),
}

impl CommandEnd {
    /// Returns the `Status` that reports it.
    pub fn to_status(&self) -> Value {
        match self {
            Self::Exited(0) => json!({"metadata": {}, "status": "Success"}),
            Self::Exited(code) => json!({
                "metadata": {}, "status": "Failure", "reason": "NonZeroExitCode",
                "message": format!("command terminated with exit code {code}"),
                "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
            }),
            Self::Failed(message) => json!({"metadata": {}, "status": "Failure", "message": message}),
        }
    }

    /// Reads a `Status`.
    pub fn from_status(status: &Value) -> Self {
        if status["status"] == "Success" {
            return Self::Exited(0);
        }
        let mut causes = status["details"]["causes"].as_array().into_iter().flatten();
        let code = causes.find(|cause| cause["reason"] == "ExitCode").and_then(|cause| cause["message"].as_str());
        match code.and_then(|code| code.parse().ok()) {
            Some(code) => Self::Exited(code),
            None => Self::Failed(status["message"].as_str().unwrap_or("the cluster gives no reason").to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_end_survives_its_status() {
        for end in [CommandEnd::Exited(0), CommandEnd::Exited(137), CommandEnd::Failed("no such file".into())] {
            assert_eq!(CommandEnd::from_status(&end.to_status()), end);
        }
        assert!(matches!(CommandEnd::from_status(&Value::Null), CommandEnd::Failed(_)));
    }
}
