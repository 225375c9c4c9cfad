//! Follows the workloads, and keeps each placement as it was bound, because the status later follows the pods.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Context, Result};
use protocol::api::WorkloadStatus;
use serde_json::Value;

/// A watch of all workloads.
pub struct Plans {
    response: reqwest::Response,
    buffer: Vec<u8>,
    statuses: BTreeMap<String, WorkloadStatus>,
    /// By attempt, as in the label of its pods.
    placements: BTreeMap<String, String>,
}

impl Plans {
    pub async fn watch(http: SocketAddr) -> Result<Self> {
        let url = format!("http://{http}/apis/tidewater.dev/v1/workloads?watch=true");
        let response = access::client::plain().build()?.get(url).send().await?.error_for_status()?;
        Ok(Self { response, buffer: vec![], statuses: BTreeMap::new(), placements: BTreeMap::new() })
    }

    /// Reads events while another future runs.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> Result<T> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                result = &mut work => return Ok(result),
                chunk = self.response.chunk() => self.read(&chunk?.context("the watch of workloads has ended")?)?,
            }
        }
    }

    fn read(&mut self, chunk: &[u8]) -> Result<()> {
        self.buffer.extend(chunk);
        while let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
            let event: Value = serde_json::from_slice(self.buffer.drain(..=end).as_slice())?;
            if event["type"] == "BOOKMARK" {
                continue;
            }
            let name = event["object"]["metadata"]["name"].as_str().with_context(|| event.to_string())?;
            let status: WorkloadStatus = serde_json::from_value(event["object"]["status"].clone())?;
            for attempt in &status.attempts {
                self.placements.entry(attempt.id.to_string()).or_insert_with(|| attempt.placement.concat());
            }
            self.statuses.insert(name.to_owned(), status);
        }
        Ok(())
    }

    /// Returns true if a workload should have pods.
    pub fn is_placed(&self, name: &str) -> bool {
        self.statuses.get(name).is_none_or(|status| !matches!(&*status.phase, "Queued" | "Failed"))
    }

    /// Returns true if an attempt of the workload ended although nobody stopped it.
    pub fn was_withdrawn(&self, name: &str) -> bool {
        let mut attempts = self.statuses.get(name).into_iter().flat_map(|status| &status.attempts);
        attempts.any(|attempt| attempt.ended_at.is_some() && attempt.stop.is_none())
    }

    /// Returns how many members of an attempt were planned on a node.
    pub fn members_on(&self, attempt: &str, node: &str) -> Result<usize> {
        members_on(self.placements.get(attempt).with_context(|| format!("attempt {attempt} is unknown"))?, node)
    }
}

fn members_on(placement: &str, node: &str) -> Result<usize> {
    let (_, shares) = placement.split_once(" on ").with_context(|| format!("no nodes in {placement:?}"))?;
    let mut shares =
        shares.split(", ").map(|share| share.trim_end_matches(')').split_once(" (").unwrap_or((share, "1")));
    Ok(shares.find(|(name, _)| *name == node).map_or(Ok(0), |(_, members)| members.parse())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placement_gives_members_by_node() {
        let members = |node| members_on("main: 5 x 2 H100 on gpu-10 (4), gpu-2", node).unwrap();
        assert_eq!(["gpu-10", "gpu-2", "gpu-1"].map(members), [4, 1, 0]);
    }
}
