//! Budgets warn, then hold new work, and end nothing.

use engine::commands::{Command, Expect, Refusal};
use engine::{Level, Phase};
use protocol::api::history::BudgetState;
use protocol::control::{AttemptState, ClusterInfo, Price};
use protocol::ids::{CommandNumber, Incarnation, UnixMs, WorkloadKey};
use protocol::sku::Sku;
use protocol::workload::Features;
use serde_json::{Value, json};

use crate::holds::{failure, plan_at, stops, why, workload};
use crate::support::one_cluster::OneCluster;
use crate::support::{batch, group, info, key, script, uid};

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

fn set_pool(world: &mut OneCluster, name: &str, spec: Value) -> Result<(), Refusal> {
    let spec = serde_json::from_value(spec).unwrap();
    world.apply(Command::SetPool { name: script::pool(name), spec, expect: Expect::Any }).map(drop)
}

/// Returns four nodes of 8 GPUs, and a pool `team` with these budgets above the pools `p` and `q`.
fn world(budgets: Value) -> OneCluster {
    let mut world = OneCluster::new(4, 8, &[], 0);
    world.apply(Command::RaiseLevel { to: Level::LATEST }).unwrap();
    set_pool(&mut world, "team", json!({"budgets": budgets})).unwrap();
    for pool in ["p", "q"] {
        set_pool(&mut world, pool, json!({"parent": "team"})).unwrap();
    }
    world
}

fn join(world: &mut OneCluster, info: ClusterInfo) {
    let join = Command::Join { info, incarnation: Incarnation(1), last_command: CommandNumber(0), attempts: vec![] };
    world.apply(join).unwrap();
}

fn submit(world: &mut OneCluster, name: &str, pool: &str) {
    world.submit(name, (1, 8), |spec| {
        spec.pool = Some(script::pool(pool).into());
        spec.retries.limit = 1;
    });
}

fn used(world: &OneCluster) -> Vec<(f64, BudgetState)> {
    world
        .state
        .budgets(UnixMs(world.now_ms))
        .iter()
        .map(|budget| (budget.used_milli as f64 / 1000.0, budget.state))
        .collect()
}

#[test]
fn budget_warns_then_holds_new_work_until_it_renews() {
    let mut world = world(json!([{"period": "day", "gpuHours": 80}]));
    submit(&mut world, "first", "p");
    assert_eq!(plan_at(&mut world, 0), ["first"]);
    plan_at(&mut world, 8 * HOUR - 1);
    assert_eq!(world.state.accounts.notices().count(), 0);
    plan_at(&mut world, 8 * HOUR);
    assert_eq!(used(&world), [(64.0, BudgetState::Warning)]);
    let warning = world.state.accounts.notices().next().unwrap().to_string();
    assert!(warning.starts_with("80% or more of the budget of pool team (80 GPU-hours a day)"), "{warning}");

    submit(&mut world, "late", "q");
    assert!(plan_at(&mut world, 10 * HOUR).is_empty());
    let explanation = why(&world, "late");
    assert_eq!(
        explanation.summary,
        "queued: the budget of pool team (80 GPU-hours a day) is used up until 1970-01-02T00:00:00Z"
    );
    assert_eq!(explanation.cures[0], "wait until the budget renews, in 14h");
    assert!(world.state.usage(&script::pool("q")).unwrap().pending.is_empty());
    assert_eq!(stops(&world), []);

    assert!(plan_at(&mut world, DAY - 1).is_empty());
    assert_eq!(plan_at(&mut world, DAY + HOUR), ["late"]);
    assert_eq!(used(&world), [(8.0, BudgetState::Ok)]);
}

#[test]
fn started_and_cpu_only_work_goes_on() {
    let mut world = world(json!([{"period": "month", "gpuHours": 1}]));
    submit(&mut world, "retried", "p");
    plan_at(&mut world, 0);
    plan_at(&mut world, HOUR);
    world.report("retried", failure());
    let mut spec = batch(vec![group("w", 1, 1, 1, 0, &[])]);
    spec.pool = Some(script::pool("p").into());
    world.apply(Command::Submit { key: key("cpu"), uid: uid("cpu"), spec: spec.into() }).unwrap();
    submit(&mut world, "new", "p");
    assert_eq!(plan_at(&mut world, 2 * HOUR), ["retried", "cpu"]);
}

#[test]
fn raised_budget_releases_an_array_at_once() {
    let mut world = world(json!([{"period": "week", "gpuHours": 8}]));
    join(&mut world, ClusterInfo { features: Features::OF_PROCESSES, ..info("eu-1", "eu-west") });
    submit(&mut world, "first", "p");
    plan_at(&mut world, 0);
    plan_at(&mut world, HOUR);
    world.submit("sweep", (1, 8), |spec| {
        spec.pool = Some(script::pool("q").into());
        spec.array = serde_json::from_str(r#"{"indexes": "0-2"}"#).unwrap();
    });
    assert!(plan_at(&mut world, HOUR).is_empty());
    assert!(why(&world, "sweep").summary.contains("task 0 is queued: the budget of pool team"));
    set_pool(&mut world, "team", json!({"budgets": [{"period": "week", "gpuHours": 100}]})).unwrap();
    assert_eq!(plan_at(&mut world, HOUR).len(), 3);
}

#[test]
fn exhausted_budget_rejects_a_binding_in_flight() {
    let mut world = world(json!([{"period": "day", "gpuHours": 8}]));
    submit(&mut world, "first", "p");
    plan_at(&mut world, 0);
    submit(&mut world, "second", "p");
    let binding = world.preview_plan().bindings.remove(0);
    world.now_ms = HOUR * 1000;
    world.apply(Command::ReviewBudgets).unwrap();
    assert!(world.apply(Command::Bind(binding.into())).unwrap_err().to_string().contains("budget is used up"));
    assert_eq!(workload(&world, "second").phase, Phase::Queued);
}

#[test]
fn own_budget_of_a_user_replaces_that_of_each() {
    let each = json!({"period": "day", "gpuHours": 8, "user": "*"});
    let mut world = world(json!([each]));
    submit(&mut world, "first", "p");
    plan_at(&mut world, 0);
    submit(&mut world, "second", "q");
    let mut spec = batch(vec![group("w", 1, 64, 512, 8, &["H100"])]);
    spec.pool = Some(script::pool("q").into());
    let key = WorkloadKey { namespace: "colleague".parse().unwrap(), ..key("other") };
    world.apply(Command::Submit { key, uid: uid("other"), spec: spec.into() }).unwrap();
    assert_eq!(plan_at(&mut world, HOUR), ["other"]);

    let user = workload(&world, "first").key.namespace.to_string();
    set_pool(&mut world, "team", json!({"budgets": [each, {"period": "day", "gpuHours": 16, "user": user}]})).unwrap();
    assert_eq!(plan_at(&mut world, HOUR), ["second"]);
}

#[test]
fn cost_follows_the_prices_of_its_time() {
    let mut world = world(json!([{"period": "year", "cost": 1000}]));
    submit(&mut world, "job", "p");
    plan_at(&mut world, 0);
    for (hour, milli_per_gpu_hour) in [(1, 2_000), (2, 3_500)] {
        world.now_ms = hour * HOUR * 1000;
        let mut info = info("eu-1", "eu-west");
        info.prices = vec![Price { sku: Sku::from_driver("H100"), milli_per_gpu_hour }];
        join(&mut world, info);
    }
    plan_at(&mut world, 4 * HOUR);
    assert_eq!(used(&world), [(8.0 * (2.0 + 2.0 * 3.5), BudgetState::Ok)]);
}

#[test]
fn spending_outlives_its_pool_and_precedes_its_budget() {
    let mut world = world(json!([]));
    submit(&mut world, "job", "p");
    plan_at(&mut world, 0);
    plan_at(&mut world, HOUR);
    world.report("job", AttemptState::Succeeded);
    world.apply(Command::DeletePool { name: script::pool("p") }).unwrap();
    set_pool(&mut world, "team", json!({"budgets": [{"period": "quarter", "gpuHours": 8}]})).unwrap();
    assert_eq!(used(&world), [(8.0, BudgetState::Exhausted)]);
    assert!(set_pool(&mut world, "team", json!({"budgets": [{"period": "day"}]})).is_err());
}

#[test]
fn moved_pool_leaves_its_past_with_its_old_parent() {
    let budgets = json!([{"period": "day", "gpuHours": 100}]);
    let mut world = world(budgets.clone());
    set_pool(&mut world, "union", json!({"budgets": budgets})).unwrap();
    submit(&mut world, "job", "p");
    plan_at(&mut world, 0);
    plan_at(&mut world, HOUR);
    set_pool(&mut world, "p", json!({"parent": "union"})).unwrap();
    plan_at(&mut world, 3 * HOUR);
    world.report("job", AttemptState::Succeeded);
    plan_at(&mut world, 9 * HOUR);
    assert_eq!(used(&world), [(8.0, BudgetState::Ok), (16.0, BudgetState::Ok)]);
}

#[test]
fn job_that_its_user_has_held_is_new_work() {
    let mut world = world(json!([{"period": "day", "gpuHours": 8}]));
    submit(&mut world, "job", "p");
    plan_at(&mut world, 0);
    plan_at(&mut world, HOUR);
    for hold in [true, false] {
        world.apply(Command::SetHold { key: key("job"), uid: uid("job"), hold }).unwrap();
    }
    world.report("job", AttemptState::Stopped);
    assert!(plan_at(&mut world, 2 * HOUR).is_empty());
    assert_eq!(plan_at(&mut world, DAY), ["job"]);
}
