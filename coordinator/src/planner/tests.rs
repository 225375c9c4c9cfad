#![allow(clippy::unwrap_used)]

use engine::capacity::{ClusterCapacity, NodeCapacity};
use protocol::capacity::Source;
use protocol::ids::{ClusterName, CommandNumber, NodeName};
use protocol::resources::Resources;

use super::*;

fn now(ms: u64) -> Now {
    Now { mono: MonotonicMs(ms), unix: UnixMs(ms) }
}

fn planner() -> Planner {
    Planner::new(0, 0)
}

/// Makes a plan that takes this long, and returns it to the planner.
fn plan(planner: &mut Planner, from: u64, took: u64) {
    let state = State::default();
    let finished = planner.request(&state, &Capacity::default(), now(from)).run();
    planner.take(finished, &state, MonotonicMs(from + took));
}

#[test]
fn planning_is_throttled_and_periodic() {
    let mut planner = planner();
    let state = State::default();
    assert!(planner.is_due(&state, MonotonicMs(0)));
    plan(&mut planner, 0, 20);
    assert!(!planner.is_due(&state, MonotonicMs(999)) && planner.is_due(&state, MonotonicMs(1_000)));
    planner.state_changed();
    assert!(
        !planner.is_due(&state, MonotonicMs(79)) && planner.is_due(&state, MonotonicMs(80)),
        "it rests for three times 20 ms"
    );
    plan(&mut planner, 80, 0);
    planner.capacity_changed();
    assert!(!planner.is_due(&state, MonotonicMs(89)) && planner.is_due(&state, MonotonicMs(90)));
}

#[test]
fn submission_shortens_rest() {
    let mut planner = planner();
    plan(&mut planner, 0, 20);
    let mut state = State::default();
    state.submitted += 1;
    planner.state_changed();
    assert!(!planner.is_due(&state, MonotonicMs(39)));
    assert!(planner.is_due(&state, MonotonicMs(40)));
}

#[test]
fn plan_is_due_when_the_last_one_asks() {
    let mut planner = planner();
    let state = State::default();
    let finished = planner.request(&state, &Capacity::default(), now(100)).run();
    planner.take(FinishedPlan { continues_in_ms: Some(300), ..finished }, &state, MonotonicMs(101));
    assert!(!planner.is_due(&state, MonotonicMs(399)));
    assert!(planner.is_due(&state, MonotonicMs(400)));
}

#[test]
fn plans_run_serially_and_stale_results_are_ignored() {
    let mut planner = planner();
    let state = State::default();
    let outdated = planner.request(&state, &Capacity::default(), now(0));
    planner.state_changed();
    assert!(!planner.is_due(&state, MonotonicMs(5_000)));
    planner.forget();
    assert!(planner.is_due(&state, MonotonicMs(5_000)));
    let current = planner.request(&state, &Capacity::default(), now(5_000));
    planner.take(outdated.run(), &state, MonotonicMs(5_001));
    assert!(planner.last_plan().is_none() && !planner.is_due(&state, MonotonicMs(9_000)));
    planner.take(current.run(), &state, MonotonicMs(5_002));
    assert!(planner.last_plan().is_some());
}

/// Returns a planner with two lanes that has made one plan, and a state that is large for it.
fn with_two_lanes() -> (Planner, State, Capacity) {
    let state = State::default();
    let node = NodeCapacity::untouched(NodeName::new("n").unwrap(), None, Source::Declared, Resources::ZERO);
    let nodes = vec![node].into();
    let frame = ClusterCapacity { sequence: 1, watermark: CommandNumber(0), age_ms: 0, fresh: true, nodes };
    let capacity = Capacity { clusters: [(ClusterName::new("c").unwrap(), frame)].into() };
    let mut planner = planner().with_small_fleet(0);
    let finished = planner.request(&state, &capacity, now(0)).run();
    planner.take(finished, &state, MonotonicMs(0));
    (planner, state, capacity)
}

#[test]
fn plans_do_not_wait_for_a_review() {
    let (mut planner, state, capacity) = with_two_lanes();
    let review = planner.request_review(&state, &capacity, now(0)).unwrap();
    planner.state_changed();
    assert!(planner.is_due(&state, MonotonicMs(10)));
    let finished = planner.request(&state, &capacity, now(10)).run();
    planner.take(finished, &state, MonotonicMs(10));
    assert!(!planner.is_due(&state, MonotonicMs(300)));
    planner.take(review.run(), &state, MonotonicMs(300));
    assert!(planner.is_due(&state, MonotonicMs(300)), "the proposals need a plan");
    assert!(!planner.may_review(&state, MonotonicMs(99_000)), "the next review needs that plan's memory");
    let PlanningTotals { plans, reviews, .. } = planner.totals();
    assert_eq!((plans.count, reviews.count, reviews.duration_ms), (2, 1, 300));
}

#[test]
fn unchanging_fleet_is_reviewed_rarely() {
    let (mut planner, state, mut capacity) = with_two_lanes();
    let review = planner.request_review(&state, &capacity, now(0)).unwrap();
    planner.take(review.run(), &state, MonotonicMs(500));
    let finished = planner.request(&state, &capacity, now(500)).run();
    planner.take(finished, &state, MonotonicMs(500));
    let mut is_due = |change: fn(&mut NodeCapacity), ms| {
        capacity.clusters.values_mut().flat_map(|frame| &mut frame.nodes).for_each(change);
        planner.capacity_changed();
        planner.request_review(&state, &capacity, now(ms)).is_some()
    };
    assert!(!is_due(|node| node.activity_percent = Some(90), 2_000));
    assert!(is_due(|node| node.sick = 1, 3_000));
}

#[test]
fn review_of_an_earlier_term_is_ignored() {
    let (mut planner, state, capacity) = with_two_lanes();
    let review = planner.request_review(&state, &capacity, now(0)).unwrap();
    planner.forget();
    let finished = planner.request(&state, &capacity, now(10)).run();
    planner.take(finished, &state, MonotonicMs(10));
    assert!(planner.request_review(&state, &capacity, now(10)).is_some());
    planner.take(review.run(), &state, MonotonicMs(20));
    assert_eq!(planner.totals().reviews.count, 0);
}
