//! Connections to the dashboards of workloads.

use protocol::api::dashboard::{ATTEMPT, FRAMEWORK, PROTOCOL, TOKEN};
use protocol::ids::WorkloadKey;
use reqwest::{Method, Response, Upgraded};

use crate::{Client, ClientError};

/// A connection to the dashboard of a workload's running attempt.
pub struct DashboardConnection {
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// The framework of the dashboard, such as `ray`.
    pub framework: String,
    /// The token that the dashboard requires, if it does.
    pub token: Option<String>,
    /// The connection.
    pub bytes: Upgraded,
}

impl Client {
    /// Connects to the dashboard of a workload's running attempt.
    pub async fn dashboard(&self, key: &WorkloadKey) -> Result<DashboardConnection, ClientError> {
        let path = ["dashboard", key.namespace.as_str(), key.name.as_str()];
        let response = self.upgrade(Method::POST, &path, &[], &[("upgrade", PROTOCOL)], true).await?;
        let server = response.url().to_string();
        let invalid = |problem: String| ClientError::InvalidResponse { server: server.clone(), problem };
        let attempt = header(&response, ATTEMPT).and_then(|number| number.parse().ok());
        let attempt = attempt.ok_or_else(|| invalid(format!("the header {ATTEMPT} is missing")))?;
        let (framework, token) = (header(&response, FRAMEWORK).unwrap_or_default(), header(&response, TOKEN));
        let bytes = response.upgrade().await.map_err(|e| invalid(sign_in::client::root_cause(&e)))?;
        Ok(DashboardConnection { attempt, framework, token, bytes })
    }
}

fn header(response: &Response, name: &str) -> Option<String> {
    response.headers().get(name)?.to_str().ok().map(str::to_owned)
}
