//! The first frames of the streams that a coordinator opens for logs and tunnels.

use record::Record;
use serde::{Deserialize, Serialize};

use crate::ids::AttemptId;
use crate::log_position::LogHints;

/// The reset code of a log stream if the agent has no log of the attempt.
pub const NO_LOG: u32 = 4;
/// The reset code of a log stream if the agent has a log of the attempt, but none of the requested
/// worker, or no longer.
pub const NO_WORKER_LOG: u32 = 5;

/// The first frame, and the only one from the coordinator, on a stream that it opens beside the
/// control stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum Opening {
    /// A request for an attempt's log.
    Log(LogRequest),
    /// A request for a tunnel into an attempt.
    Page(PageRequest),
}

/// A request for an attempt's log. The response is the bytes of the log, then the end of the
/// stream. If there is no log, the stream is reset with [`NO_LOG`] or [`NO_WORKER_LOG`]; if the log
/// breaks off, with another code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct LogRequest {
    /// The attempt.
    pub attempt: AttemptId,
    /// True to follow the log until the attempt has ended.
    pub follow: bool,
    /// The worker whose log is requested, counted from 0 in the order of the placement, without
    /// Ray's head and Spark's driver. `None` for the program's own output: that of Ray's or
    /// Spark's driver, or of all members of a batch workload.
    pub worker: Option<u32>,
    /// True if lines should begin with their times. Agents before 0.3.0 ignore it.
    #[n(3, default)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub timestamps: bool,
    /// Another container of the pod than its main one. Its log is not kept beyond the pod.
    #[n(4, default, critical)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
    /// True for the events of the attempt's pods, as lines of text, instead of any output.
    #[n(5, default, critical)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub events: bool,
    /// The parts that may be left out. Agents before 0.4.0 ignore it.
    #[n(6, default)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hints: Option<LogHints>,
}

/// A request for a tunnel into an attempt: by default, one connection to the page that it serves,
/// such as Ray's dashboard or Spark's UI. The response is a [`PageAnswer`]. After `Opened`, the bytes of the connection follow
/// in both directions. The end of either direction is passed on as such, and a broken connection as
/// a reset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct PageRequest {
    /// The attempt.
    pub attempt: AttemptId,
    /// Another far end than the page.
    #[n(1, default, critical)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<crate::tunnel::Target>,
    /// True for an admin, who gets in even if the attempt's own user has opened all its connections.
    #[n(2, default)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_admin: bool,
}

/// The response to a [`PageRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum PageAnswer {
    /// The connection is open.
    Opened {
        /// The secret that the page requires from a visitor, if it does. It is valid for this
        /// attempt only.
        token: Option<String>,
        /// The subprotocol that the far end of a stream has chosen.
        #[n(1, default)]
        #[serde(default, skip_serializing_if = "Option::is_none")]
        protocol: Option<String>,
    },
    /// There is no connection, and the stream ends.
    Refused {
        /// The reason, in one sentence.
        reason: String,
    },
}
