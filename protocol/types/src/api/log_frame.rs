//! The response to a request for a log with a cursor.

use serde::{Deserialize, Serialize};

/// The media type of that response. Coordinators before 0.4.0 ignore the cursor, and send plain text.
pub const LOG_FRAMES: &str = "application/x-ndjson";

/// One line of the response. Unless the last has `end`, a request with the last cursor continues the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogFrame {
    /// The next bytes of the log, in Base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub data: String,
    /// The position after them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// Why the log of a live attempt can't be followed at the moment. A later request will succeed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
    /// Why the log broke off. A later request may fail too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// True if the log is complete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub end: bool,
}
