//! A plan that reuses the cache of the last plan equals one that starts from nothing, whatever
//! commands and capacity frames came in between.

use crate::support::histories::History;
use crate::support::operations::{Op, draining, lending, op, stretching};
use crate::support::{node, resources};
use engine::capacity::{Capacity, ClusterCapacity};
use engine::plan::{Plan, PlanCache, PlanLimits, PlannerMemory, plan_again, plan_within};
use proptest::prelude::*;
use protocol::capacity::{NodeState, Sharing};
use protocol::ids::CommandNumber;
use protocol::resources::Resources;

/// A change in the next capacity frame of a cluster.
#[derive(Debug, Clone)]
enum FrameChange {
    Free {
        row: usize,
        cpu: u64,
        gpus: u64,
    },
    Share {
        row: usize,
        left: u16,
    },
    State {
        row: usize,
        ready: bool,
    },
    Ghosts {
        row: usize,
        ghosts: u16,
    },
    Sharing {
        row: usize,
        whole: bool,
    },
    Model {
        row: usize,
        sku: Option<&'static str>,
    },
    AddNode,
    RemoveNode,
    Fresh(bool),
    Watermark(u64),
    /// The frame is replaced by an equal one.
    Replaced,
}

fn frame() -> impl Strategy<Value = FrameChange> {
    let row = || 0..3usize;
    prop_oneof![
        2 => (row(), 0..9u64, 0..5u64).prop_map(|(row, cpu, gpus)| FrameChange::Free { row, cpu, gpus }),
        1 => (row(), 1..1000u16).prop_map(|(row, left)| FrameChange::Share { row, left }),
        2 => (row(), any::<bool>()).prop_map(|(row, ready)| FrameChange::State { row, ready }),
        1 => (row(), 0..3u16).prop_map(|(row, ghosts)| FrameChange::Ghosts { row, ghosts }),
        1 => (row(), any::<bool>()).prop_map(|(row, whole)| FrameChange::Sharing { row, whole }),
        1 => (row(), prop_oneof![Just(None), Just(Some("H100")), Just(Some("L4"))])
            .prop_map(|(row, sku)| FrameChange::Model { row, sku }),
        1 => Just(FrameChange::AddNode),
        1 => Just(FrameChange::RemoveNode),
        1 => any::<bool>().prop_map(FrameChange::Fresh),
        2 => (0..20u64).prop_map(FrameChange::Watermark),
        1 => Just(FrameChange::Replaced),
    ]
}

impl FrameChange {
    fn apply_to(&self, frame: &mut ClusterCapacity) {
        let rows = frame.nodes.len();
        let row = |row: &usize| Some(*row).filter(|row| *row < rows);
        match self {
            FrameChange::Free { row: r, cpu, gpus } => {
                let Some(n) = row(r) else { return };
                let gpu_milli = (gpus * 1000).min(frame.nodes[n].total.gpu_milli);
                frame.nodes[n].free = Resources { gpu_milli, ..resources(*cpu, 8, 0) };
                frame.nodes[n].shares.clear();
            }
            FrameChange::Share { row: r, left } => {
                let Some(n) = row(r).filter(|n| frame.nodes[*n].total.gpu_milli > 0) else { return };
                frame.nodes[n].free.gpu_milli = u64::from(*left);
                frame.nodes[n].shares = vec![*left];
            }
            FrameChange::State { row: r, ready } => {
                let Some(n) = row(r) else { return };
                frame.nodes[n].state = if *ready { NodeState::Ready } else { NodeState::Cordoned };
            }
            FrameChange::Ghosts { row: r, ghosts } => {
                let Some(n) = row(r) else { return };
                frame.nodes[n].ghosts = *ghosts;
            }
            FrameChange::Sharing { row: r, whole } => {
                let Some(n) = row(r) else { return };
                frame.nodes[n].sharing = if *whole { Sharing::Whole } else { Sharing::Any };
            }
            FrameChange::Model { row: r, sku } => {
                let Some(n) = row(r) else { return };
                frame.nodes[n].sku = sku.map(protocol::sku::Sku::from_driver);
            }
            FrameChange::AddNode => frame.nodes.push(node(&format!("n{rows}"), Some("H100"), resources(8, 8, 4))),
            FrameChange::RemoveNode => drop(frame.nodes.pop()),
            FrameChange::Fresh(fresh) => frame.fresh = *fresh,
            FrameChange::Watermark(number) => frame.watermark = CommandNumber(*number),
            FrameChange::Replaced => drop(frame.nodes.iter_mut().last()),
        }
    }
}

/// An operation, and in some steps a change of a cluster's frame.
type StepWithFrame = (Op, Option<(usize, FrameChange)>);

fn steps(op: impl Strategy<Value = Op>) -> impl Strategy<Value = Vec<StepWithFrame>> {
    prop::collection::vec((op, prop::option::of((0..2usize, frame()))), 1..60)
}

fn run(steps: &[StepWithFrame]) -> Result<(), String> {
    let mut history = History::new();
    // The frames of the history, and the same frames with the changes of this test.
    let (mut original, mut changed) = (Capacity::default(), Capacity::default());
    let (mut memory, mut cache) = (PlannerMemory::new(3_000), PlanCache::default());
    for (i, (op, frame)) in steps.iter().enumerate() {
        history.step(op)?;
        for (name, frame) in &history.fleet().capacity.clusters {
            if original.clusters.get(name) != Some(frame) {
                original.clusters.insert(name.clone(), frame.clone());
                changed.clusters.insert(name.clone(), frame.clone());
            }
        }
        if let Some((cluster, frame)) = frame {
            changed.clusters.values_mut().nth(*cluster).into_iter().for_each(|there| frame.apply_to(there));
        }
        let (state, bounds) = (&history.state, PlanLimits { explained: 8, ..PlanLimits::of(1 + i % 5) });
        let without_cache = plan_within(state, &changed, &memory, state.now, bounds);
        let with_cache = plan_again(state, &changed, (&memory, &mut cache), state.now, bounds);
        let with_cache = Plan { work: without_cache.work, ..with_cache };
        if without_cache != with_cache {
            return Err(format!("step {i}: with the cache the plan is {with_cache:?}\n  and not {without_cache:?}"));
        }
        memory = without_cache.memory;
    }
    Ok(())
}

/// Combines histories of one kind with changes of frames.
fn with_frames(histories: impl Strategy<Value = Vec<Op>>) -> impl Strategy<Value = Vec<StepWithFrame>> {
    let frames = prop::collection::vec(prop::option::of((0..2usize, frame())), 1..40);
    (histories, frames).prop_map(|(ops, frames)| ops.into_iter().zip(frames.into_iter().cycle()).collect())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn cached_plan_matches_uncached(steps in steps(op())) {
        run(&steps).map_err(TestCaseError::fail)?;
    }

    #[test]
    fn cached_plan_matches_uncached_with_lending(steps in with_frames(lending())) {
        run(&steps).map_err(TestCaseError::fail)?;
    }

    #[test]
    fn cached_plan_matches_uncached_with_resizing(steps in with_frames(stretching())) {
        run(&steps).map_err(TestCaseError::fail)?;
    }

    #[test]
    fn cached_plan_matches_uncached_with_drains(steps in with_frames(draining())) {
        run(&steps).map_err(TestCaseError::fail)?;
    }
}
