//! Runs failed workloads and tasks again. Each request has an ID, so a retry starts nothing twice.

use protocol::api::{CopyRequest, RerunRequest, RerunResult};
use protocol::ids::WorkloadKey;
use protocol::workload::{IndexSet, SpecChanges};
use reqwest::Method;

use crate::workloads::workload_path;
use crate::{Client, ClientError, Submitted};

/// The answer to a rerun of tasks.
#[derive(Debug, Clone)]
pub struct RerunTasks {
    /// The number of tasks.
    pub result: RerunResult,
    /// The server's warnings about the changes.
    pub warnings: Vec<String>,
}

impl Client {
    /// Runs an array's failed tasks again, or the failed and cancelled ones among `indexes`.
    pub async fn rerun(&self, key: &WorkloadKey, indexes: Option<IndexSet>) -> Result<RerunResult, ClientError> {
        Ok(self.rerun_with(key, indexes, SpecChanges::default()).await?.result)
    }

    /// Works like [`Client::rerun`], and changes these tasks, but no others.
    pub async fn rerun_with(
        &self,
        key: &WorkloadKey,
        indexes: Option<IndexSet>,
        changes: SpecChanges,
    ) -> Result<RerunTasks, ClientError> {
        let path = [&workload_path(key)[..], &["rerun"]].concat();
        let request = RerunRequest { indexes, request_id: Some(manifest::new_uid()), changes };
        let body = serde_json::to_vec(&request).expect("a request has only text keys");
        let reply = self.request(Method::POST, &path, &[], Some(&body)).await?;
        Ok(RerunTasks { result: reply.read()?, warnings: reply.warnings })
    }

    /// Runs a failed or cancelled workload again under its own name, so that its dependents can start. The earlier run
    /// stays under another name.
    pub async fn replace(&self, key: &WorkloadKey, changes: SpecChanges) -> Result<Submitted, ClientError> {
        let path = [&workload_path(key)[..], &["copy"]].concat();
        let request = CopyRequest { changes, replace: true, uid: Some(manifest::new_uid()) };
        let body = serde_json::to_vec(&request).expect("a request has only text keys");
        let reply = self.request(Method::POST, &path, &[], Some(&body)).await?;
        Ok(Submitted { workload: reply.read()?, warnings: reply.warnings })
    }
}
