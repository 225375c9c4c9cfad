//! Holds, time limits and deadlines of arrays and Jobs.

use engine::commands::{Edit, EditableFields};
use engine::state::Limit;
use protocol::resources::Span;
use serde_json::json;

use super::jobs::{indexed, interrupted, job};
use super::*;
use crate::holds::{plan_at, set_hold, why};

impl World {
    /// Plans after this many seconds, and returns the number of bindings.
    fn plan_after(&mut self, seconds: u64) -> usize {
        let second = self.cluster.now_ms / 1_000 + seconds;
        plan_at(&mut self.cluster, second).len()
    }

    /// Holds it for a day, during which nothing may start.
    fn pause(&mut self) {
        set_hold(&mut self.cluster, NAME, true).unwrap();
        self.confirm_stops();
        assert_eq!(self.plan_after(86_400), 0);
        assert_eq!(why(&self.cluster, NAME).cures, ["release it: `tidewater release sweep`"]);
        set_hold(&mut self.cluster, NAME, false).unwrap();
    }

    fn confirm_stops(&mut self) {
        let state = self.state().clone();
        for (workload, attempt) in state.live_in(&cluster("eu-1")) {
            assert!(attempt.stop.is_some(), "{} was not stopped", workload.key);
            self.report(&workload.key, AttemptState::Stopped, None);
        }
    }

    fn assert_fails_after(&mut self, seconds: u64, limit: Limit) {
        self.plan_after(seconds - 1);
        assert_eq!(self.parent().exceeded_limit(), None);
        self.plan_after(1);
        self.confirm_stops();
        assert_eq!((self.phase(), self.parent().exceeded_limit()), (Phase::Failed, Some(limit)));
        assert!(why(&self.cluster, NAME).summary.contains("it exceeded its"));
    }
}

/// Returns a Job with retries whose indexes 1 to 3 are left, two at a time.
fn remainder(fields: serde_json::Value, time_limit: Option<Span>) -> World {
    let mut spec = WorkloadSpec { time_limit, ..indexed(4, 2, fields) };
    spec.retries.limit = 3;
    interrupted(spec, json!({"succeeded": 1, "completedIndexes": "0"}))
}

#[test]
fn held_array_continues_with_unfinished_tasks() {
    let mut world = World::with(array("0-3", Some(2)));
    assert_eq!(world.launch_indexes(), [0, 1]);
    world.end(0, AttemptState::Succeeded);
    let one_task = Command::SetHold { key: world.task_key(1), uid: world.task(1).uid, hold: true };
    assert!(matches!(world.apply(one_task), Err(Refusal::Invalid(_))));
    world.pause();
    assert_eq!(world.run(&[]), [1, 2, 3]);
    assert_eq!(world.phase(), Phase::Succeeded);
}

#[test]
fn each_task_of_an_array_has_the_whole_time_limit() {
    let mut world = World::with(WorkloadSpec { time_limit: Some(Span(100_000)), ..array("0-1", Some(1)) });
    world.plan_after(0);
    world.plan_after(100);
    world.confirm_stops();
    assert_eq!(world.plan_after(0), 1);
    world.plan_after(99);
    assert_eq!(world.task(1).phase, Phase::Bound);
    world.end(1, AttemptState::Succeeded);
    assert_eq!(world.tasks().failed.to_indexes(), set("0"));
}

#[test]
fn edit_reaches_running_tasks_despite_their_progress() {
    let mut world = World::with(array("0-1", None));
    let version = world.parent().version;
    let fields = EditableFields::of(&world.parent().spec);
    let edit = |fields| {
        Command::Edit(
            Edit { key: key(NAME), uid: uid(NAME), version, fields: Some(fields), metadata: Default::default() }.into(),
        )
    };
    world.plan_after(0);
    let longer = EditableFields { grace_period: Some(Span(600_000)), ..fields.clone() };
    assert!(matches!(world.apply(edit(longer)), Err(Refusal::Invalid(_))));
    world.apply(edit(EditableFields { time_limit: Some(Span(5_000)), ..fields.clone() })).unwrap();
    assert!(world.apply(edit(fields)).is_err(), "it would overwrite the first edit");
    world.plan_after(5);
    world.confirm_stops();
    assert_eq!(world.tasks().failed.len(), 2);
}

#[test]
fn deadline_spans_attempts_and_starts_again_after_a_hold() {
    let mut world = interrupted(job(json!({"activeDeadlineSeconds": 100})), json!({}));
    assert_eq!(world.plan_after(60), 1);
    world.clone().assert_fails_after(40, Limit::Deadline);
    world.pause();
    assert_eq!(world.plan_after(500), 1);
    world.assert_fails_after(100, Limit::Deadline);
}

#[test]
fn remaining_indexes_share_the_deadline() {
    let mut world = remainder(json!({"activeDeadlineSeconds": 100}), None);
    assert_eq!(world.plan_after(60), 2);
    world.clone().assert_fails_after(40, Limit::Deadline);
    world.pause();
    assert_eq!(world.plan_after(500), 2);
    world.assert_fails_after(100, Limit::Deadline);
    assert_eq!(world.tasks().succeeded.to_indexes(), set("0"));
}

#[test]
fn remaining_indexes_share_the_time_limit() {
    let mut world = remainder(json!({}), Some(Span(100_000)));
    assert_eq!(world.plan_after(60), 2);
    world.plan_after(30);
    world.pause();
    assert_eq!(world.plan_after(0), 2);
    world.assert_fails_after(70, Limit::TimeLimit);
}
