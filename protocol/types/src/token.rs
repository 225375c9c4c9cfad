//! An agent's requests for workload tokens. Each uses its own stream on the agent's link, with one
//! frame in each direction.

use std::fmt;

use record::Record;

use crate::ids::AttemptId;

/// A request for a token of an attempt, for one of the audiences in its specification. The
/// certificate of the connection identifies the agent.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct TokenRequest {
    /// The attempt.
    pub attempt: AttemptId,
    /// The audience of the token.
    pub audience: String,
}

/// The response to a [`TokenRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub enum TokenAnswer {
    /// A token.
    Issued {
        /// Its text.
        token: TokenText,
        /// Its lifetime in ms, from the time of the request.
        life_ms: u64,
    },
    /// There is no token now.
    Refused {
        /// The reason, in one sentence.
        reason: String,
    },
}

/// The text of a token. Until it expires, anyone who has it can act as the workload, so it is never
/// printed.
#[derive(Clone, PartialEq, Eq, Record)]
pub struct TokenText(String);

impl TokenText {
    /// Wraps the text of a token.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the text, to be written where the workload reads it.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for TokenText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a token of {} bytes", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_redacted() {
        let answer = TokenAnswer::Issued { token: TokenText::new("head.body.signature"), life_ms: 1 };
        assert_eq!(format!("{answer:?}"), "Issued { token: a token of 19 bytes, life_ms: 1 }");
    }
}
