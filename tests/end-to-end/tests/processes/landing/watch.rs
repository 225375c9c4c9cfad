//! Records each attempt's placement as it was bound. Its status later follows pods that landed elsewhere, so comparing
//! pods with the status would prove nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, ensure};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::objects::items;
use crate::api::text;
use crate::environment::{TIMEOUT, wait_for};

/// A watch of all workloads.
pub struct PlanWatch {
    placements: Arc<Mutex<BTreeMap<String, String>>>,
    task: JoinHandle<anyhow::Result<()>>,
}

impl PlanWatch {
    pub fn start(runtime: &Handle, server: &str) -> anyhow::Result<Self> {
        let url = format!("{server}/apis/tidewater.dev/v1/workloads?watch=true");
        let client = access::client::plain().build()?;
        let mut response = runtime.block_on(async { client.get(url).send().await })?.error_for_status()?;
        let placements = Arc::new(Mutex::new(BTreeMap::new()));
        let shared = Arc::clone(&placements);
        let task = runtime.spawn(async move {
            let mut buffer = vec![];
            while let Some(chunk) = response.chunk().await? {
                buffer.extend(chunk);
                while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                    let event: Value = serde_json::from_slice(buffer.drain(..=end).as_slice())?;
                    let mut placements = shared.lock().unwrap_or_else(PoisonError::into_inner);
                    for attempt in items(&event["object"]["status"]["attempts"]) {
                        placements.entry(attempt["id"].to_string()).or_insert_with(|| text(&attempt["placement"][0]));
                    }
                }
            }
            Ok(())
        });
        Ok(Self { placements, task })
    }

    /// Returns the planned node of each member of a workload's last attempt, sorted.
    pub fn nodes(&self, workload: &Value) -> anyhow::Result<Vec<String>> {
        let attempt = items(&workload["status"]["attempts"]).last().context("it has no attempt")?["id"].to_string();
        let placement = wait_for("the binding in the watch", TIMEOUT, || {
            ensure!(!self.task.is_finished(), "the watch has ended");
            Ok(self.placements.lock().unwrap_or_else(PoisonError::into_inner).get(&attempt).cloned())
        })?;
        // Such as `main: 5 x 2 H100 on gpu-1 (4), gpu-2`.
        let (_, shares) = placement.split_once(" on ").with_context(|| format!("no nodes in {placement:?}"))?;
        let mut nodes = vec![];
        for share in shares.split(", ") {
            let (node, members) = share.trim_end_matches(')').split_once(" (").unwrap_or((share, "1"));
            nodes.extend(vec![node.to_owned(); members.parse()?]);
        }
        nodes.sort();
        Ok(nodes)
    }
}
