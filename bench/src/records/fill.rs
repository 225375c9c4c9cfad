//! Creates the data of a replica with many workloads.

use std::path::Path;

use anyhow::Result;
use engine::commands::{Binding, Command};
use engine::reasons::Decision;
use protocol::control::{AttemptState, GroupPlacement, NodeShare};
use protocol::ids::*;
use protocol::workload::WorkloadSpec;

use crate::clients::tidewater::workload;
use crate::filler::{Filler, uid};

/// The number of workloads in a batch, which share a sync.
const BATCH: usize = 2_000;
/// One of this number of workloads is queued, and the others have ended.
const QUEUED_OF: usize = 10;
const CLUSTER: &str = "eu-west-1";

/// Extends the data in this folder from `from` to `to` workloads. `on_progress` gets the number of each
/// batch.
pub fn fill(dir: &Path, (from, to): (usize, usize), on_progress: impl Fn(u64)) -> Result<()> {
    let mut filler = Filler::open(dir, from as u64, std::time::SystemTime::now().into())?;
    let term = filler.state().term;
    filler.join(CLUSTER, vec![])?;
    let object: serde_json::Value = serde_json::from_str(&workload("any"))?;
    let spec: WorkloadSpec = serde_json::from_value(object["spec"].clone())?;
    let mut ended: Vec<(WorkloadKey, Uid)> = vec![];
    for first in (from..to).step_by(BATCH) {
        let numbers = first..to.min(first + BATCH);
        let submit = |number| Command::Submit { key: key(number), uid: uid(number), spec: spec.clone().into() };
        filler.commit(numbers.clone().map(submit).collect())?;
        let run = numbers.clone().filter(|number| number % QUEUED_OF != 0);
        filler.commit(run.clone().map(|number| bind(number, &spec, term)).collect())?;
        let cluster: ClusterName = CLUSTER.parse()?;
        let end = |number| filler.report(&cluster, uid(number), AttemptState::Succeeded);
        filler.commit(run.clone().map(end).collect())?;
        // Archives workloads of the previous batch, as the planner would.
        let workloads = std::mem::replace(&mut ended, run.map(|number| (key(number), uid(number))).collect());
        filler.commit(vec![Command::Archive { workloads }])?;
        on_progress(numbers.len() as u64);
    }
    Ok(())
}

/// Returns a name as pipeline schedulers generate them, in one of twenty namespaces.
fn key(number: usize) -> WorkloadKey {
    let namespace = format!("team-{}", number % 20);
    let name = format!("nightly-features-{:08x}", (number as u32).wrapping_mul(2_654_435_761));
    let parsed = |text: &str| text.parse().ok();
    let namespace = parsed(&namespace).unwrap_or_else(|| unreachable!("{namespace} is a name"));
    WorkloadKey { namespace, name: WorkloadName::new(&name).unwrap_or_else(|_| unreachable!("{name} is a name")) }
}

fn bind(number: usize, spec: &WorkloadSpec, term: Term) -> Command {
    let cluster = ClusterName::new(CLUSTER).unwrap_or_else(|_| unreachable!("it is a name"));
    let placement = spec.gang().into_iter().map(|need| GroupPlacement {
        group: need.name,
        each: need.each,
        sku: None,
        nodes: vec![NodeShare {
            node: NodeName::new(format!("node-{}", number % 500)).unwrap_or_else(|_| unreachable!("it is a name")),
            members: need.count,
        }],
    });
    Command::Bind(Box::new(Binding {
        key: key(number),
        uid: uid(number),
        attempt: AttemptNumber(1),
        term,
        cluster,
        placement: placement.collect(),
        decision: Decision::default().into(),
    }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn fill_creates_queued_and_archived_workloads() {
        let dir = tempfile::tempdir().unwrap();
        fill(dir.path(), (0, 3_000), |_| {}).unwrap();
        fill(dir.path(), (3_000, 6_000), |_| {}).unwrap();
        let filler = Filler::open(dir.path(), 9, UnixMs(0)).unwrap();
        let state = filler.state();
        assert_eq!((state.count(None), state.queue_length()), (6_000, 600));
        assert!(state.archive.all().len() > 3_000);
    }
}
