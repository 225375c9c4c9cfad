//! Submitting workloads exactly once. The server recognises a repeated request by the workload's uid.

use std::borrow::Cow;

use manifest::Entry;
use protocol::api::{SubmissionResult, SubmissionResults, WorkloadObject};
use protocol::ids::WorkloadKey;
use reqwest::Method;

use crate::{Client, ClientError, ROOT, default_namespace};

/// A workload that the server has accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Submitted {
    /// The workload, with its final name.
    pub workload: WorkloadObject,
    /// The server's warnings.
    pub warnings: Vec<String>,
}

impl Submitted {
    /// Returns the namespace and name by which other requests refer to the workload.
    pub fn key(&self) -> WorkloadKey {
        let metadata = &self.workload.metadata;
        WorkloadKey {
            namespace: metadata.namespace.clone().unwrap_or_else(default_namespace),
            name: metadata.name.clone(),
        }
    }
}

/// How a list of workloads is submitted.
#[derive(Debug, Clone, Copy)]
pub struct ListOptions {
    /// Whether one rejected workload rejects all of them.
    pub atomic: bool,
    /// Whether the results include the workloads.
    pub objects: bool,
}

impl Client {
    /// Submits a workload. However often one call retries, it creates at most one.
    ///
    /// If the server is unreachable or unavailable in the end, the workload may exist all the same. To repeat the
    /// call safely, also from another process, set `metadata.uid` before the first one.
    pub async fn submit(&self, entry: &Entry) -> Result<Submitted, ClientError> {
        let entry = &*with_uid(entry);
        let workload = &entry.workload;
        let namespace = workload.metadata.namespace.clone().unwrap_or_else(default_namespace);
        let path = [ROOT, &["namespaces", namespace.as_str(), "workloads"]].concat();
        let body = serde_json::to_vec(entry).expect("a workload has only text keys");
        let reply = match self.request(Method::POST, &path, &[], Some(&body)).await {
            Err(ClientError::Refused { status, retried: true }) if status.code == 409 => {
                // An earlier attempt may have succeeded without a response. Then the name is used
                // by this very workload.
                let key = WorkloadKey { namespace, name: workload.metadata.name.clone() };
                let there = self.get(&key).await?;
                return match there.metadata.uid == workload.metadata.uid {
                    true => Ok(Submitted { workload: there, warnings: vec![] }),
                    false => Err(ClientError::Refused { status, retried: true }),
                };
            }
            other => other?,
        };
        Ok(Submitted { workload: reply.read()?, warnings: reply.warnings })
    }

    /// Submits workloads with one request, with the same guarantee as [`Client::submit`].
    pub async fn submit_list(
        &self,
        workloads: &[Entry],
        options: ListOptions,
    ) -> Result<Vec<SubmissionResult>, ClientError> {
        self.post_list(workloads, options, None).await
    }

    /// Returns what [`Client::submit_list`] would, but submits nothing.
    pub async fn dry_run(
        &self,
        workloads: &[Entry],
        options: ListOptions,
    ) -> Result<Vec<SubmissionResult>, ClientError> {
        self.post_list(workloads, options, Some(("dryRun", "All".to_owned()))).await
    }

    async fn post_list(
        &self,
        workloads: &[Entry],
        options: ListOptions,
        parameter: Option<(&str, String)>,
    ) -> Result<Vec<SubmissionResult>, ClientError> {
        let workloads: Vec<_> = workloads.iter().map(with_uid).collect();
        let items = serde_json::to_string(&workloads).expect("a workload has only text keys");
        let body = format!(r#"{{"apiVersion":"v1","kind":"List","items":{items}}}"#);
        let mut query = vec![("atomic", options.atomic.to_string()), ("objects", options.objects.to_string())];
        query.extend(parameter);
        let reply = self.request(Method::POST, &[ROOT, &["workloads"]].concat(), &query, Some(body.as_bytes())).await?;
        Ok(reply.read::<SubmissionResults>()?.items)
    }
}

/// Gives a workload a new uid, unless it has one.
fn with_uid(entry: &Entry) -> Cow<'_, Entry> {
    let mut entry = Cow::Borrowed(entry);
    if entry.workload.metadata.uid.is_none() {
        entry.to_mut().assign_uid();
    }
    entry
}
