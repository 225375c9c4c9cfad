//! Requests to health endpoints, whose body matters even if the status is an error.

use std::time::SystemTime;

use crate::{Client, ClientError};

/// The response to [`Client::probe`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ProbeResponse {
    /// The HTTP status code.
    pub code: u16,
    /// The `Date` header.
    pub date: Option<String>,
    /// The body.
    pub body: String,
    /// The local time before the request was sent.
    pub sent: SystemTime,
    /// The local time after the response had arrived.
    pub received: SystemTime,
}

impl Client {
    /// Returns the address that the next request goes to, without a password.
    pub fn server(&self) -> String {
        self.servers.current()
    }

    /// Requests an endpoint such as `readyz`, and returns the response whatever its status is.
    pub async fn probe(&self, endpoint: &str) -> Result<ProbeResponse, ClientError> {
        let sent = SystemTime::now();
        let response = self.get_any_status(&[endpoint]).await?;
        let code = response.status().as_u16();
        let date = response.headers().get("date").and_then(|date| date.to_str().ok()).map(str::to_owned);
        let body = response
            .text()
            .await
            .map_err(|error| ClientError::InvalidResponse { server: self.server(), problem: error.to_string() })?;
        Ok(ProbeResponse { code, date, body, sent, received: SystemTime::now() })
    }
}
