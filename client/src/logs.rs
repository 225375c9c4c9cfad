//! Reads a log to its end, across lost connections. The server's cursor says where to continue.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use protocol::api::{LOG_FRAMES, LogFrame};
use protocol::ids::WorkloadKey;

use crate::{ByteStream, Client, ClientError, LogQuery, LogWindow};

/// The pause before a log is requested again. It doubles while there is no new output.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// The number of responses in a row that may break off without progress.
const MAX_FAILURES: u32 = 4;
/// A server sends a frame every 10 seconds, so one that is silent for this long is gone.
const SILENCE: Duration = Duration::from_secs(45);
/// The maximum length of a frame in bytes.
const MAX_FRAME: usize = 64 << 20;

/// A log that is being read.
pub struct LogReader {
    client: Client,
    key: WorkloadKey,
    query: Vec<(&'static str, String)>,
    cursor: String,
    response: Option<ByteStream>,
    /// The beginning of the next frame.
    buffer: Vec<u8>,
    is_plain: bool,
    is_over: bool,
    pause: Option<Duration>,
    failures: u32,
}

impl Client {
    /// Reads a log. Unlike [`Client::logs`], the reader continues after a lost connection. With `follow` and without an
    /// attempt, it begins with attempt `first` or else the last, and continues until the workload has ended.
    pub fn read_log(&self, key: &WorkloadKey, log: LogQuery, window: LogWindow, first: Option<u32>) -> LogReader {
        let mut query = log.parameters(window);
        query.extend(first.map(|number| ("fromAttempt", number.to_string())));
        LogReader {
            client: self.clone(),
            key: key.clone(),
            query,
            cursor: String::new(),
            response: None,
            buffer: vec![],
            is_plain: false,
            is_over: false,
            pause: None,
            failures: 0,
        }
    }
}

impl LogReader {
    /// Returns the next bytes, or `None` once the log is complete.
    ///
    /// # Errors
    /// The log, or its rest, can't be read.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, ClientError> {
        while !self.is_over {
            let Some(response) = &mut self.response else {
                self.request().await?;
                continue;
            };
            if self.is_plain {
                return response.next().await;
            }
            let frame = self.frame().await?;
            if let Some(why) = frame.error.as_ref().or(frame.waiting.as_ref()) {
                self.failures = if frame.error.is_some() { self.failures + 1 } else { 0 };
                self.leave_server(why)?;
                continue;
            }
            // An empty frame shows that the response has lasted, which is progress even without output.
            if frame == LogFrame::default() {
                self.failures = 0;
            }
            self.is_over = frame.end;
            self.cursor = frame.cursor.unwrap_or(std::mem::take(&mut self.cursor));
            let data = BASE64_STANDARD.decode(frame.data).map_err(|error| self.invalid(&error))?;
            if !data.is_empty() {
                self.pause = None;
                self.failures = 0;
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Returns true if the server is older than 0.4.0. Such a server sends only one attempt, and also ends a log when it
    /// shuts down.
    pub fn may_be_incomplete(&self) -> bool {
        self.is_plain
    }

    async fn request(&mut self) -> Result<(), ClientError> {
        if let Some(pause) = self.pause {
            tokio::time::sleep(pause).await;
        }
        let query = [&self.query[..], &[("cursor", self.cursor.clone())]].concat();
        let response = self.client.open(&["logs", self.key.namespace.as_str(), self.key.name.as_str()], &query).await?;
        self.is_plain = !response.has_type(LOG_FRAMES);
        if self.is_plain && !self.cursor.is_empty() {
            self.is_plain = false;
            self.failures += 1;
            return self.leave_server("this coordinator is older than 0.4.0, and can't resume it");
        }
        self.response = Some(response);
        Ok(())
    }

    /// Returns the next frame. A broken connection becomes one with an error.
    async fn frame(&mut self) -> Result<LogFrame, ClientError> {
        let mut searched = 0;
        let cause = loop {
            if let Some(length) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                let rest = self.buffer.split_off(searched + length + 1);
                let line = std::mem::replace(&mut self.buffer, rest);
                return serde_json::from_slice(&line).map_err(|error| self.invalid(&error));
            }
            searched = self.buffer.len();
            if searched > MAX_FRAME {
                return Err(self.invalid(&"it is too long"));
            }
            let Some(response) = &mut self.response else { break "it has no connection" };
            match tokio::time::timeout(SILENCE, response.next()).await {
                Ok(Ok(Some(more))) => self.buffer.extend(more),
                Ok(Ok(None) | Err(_)) => break "the connection was lost",
                Err(_) => break "the server is silent",
            }
        };
        Ok(LogFrame { error: Some(cause.into()), ..LogFrame::default() })
    }

    /// Lets the next request go to another server, unless too many have failed.
    fn leave_server(&mut self, why: &str) -> Result<(), ClientError> {
        if self.failures >= MAX_FAILURES {
            return Err(ClientError::IncompleteLog { cause: why.replace(char::is_control, " ") });
        }
        self.response = None;
        self.buffer.clear();
        self.pause = Some(self.pause.map_or(FIRST_PAUSE, |pause| (2 * pause).min(LONGEST_PAUSE)));
        self.client.servers.skip_current();
        Ok(())
    }

    fn invalid(&self, problem: &dyn std::fmt::Display) -> ClientError {
        let problem = format!("a frame of the log is invalid: {problem}");
        ClientError::InvalidResponse { server: self.client.servers.current(), problem }
    }
}
