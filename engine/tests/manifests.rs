//! Rules for workloads with manifests: their ConfigMaps, and the limit on free retries.

use std::sync::Arc;

use engine::Phase;
use engine::commands::{Command, Refusal};
use engine::level::Level;
use engine::state::MAX_FREE_RETRIES;
use protocol::control::AttemptState;
use protocol::workload::{Companion, CompanionKind, NativeManifest, WorkloadSpec};
use serde_json::json;

use crate::support::one_cluster::OneCluster;
use crate::support::{key, script, uid};

const HOUR_MS: u64 = 3_600_000;

fn world() -> OneCluster {
    let mut world = OneCluster::new(1, 8, &[], 0);
    world.state.level = Level::LATEST;
    world
}

/// Submits a Job with a ConfigMap, whose digest is its name.
fn submit(world: &mut OneCluster, name: &str, map: &str, content: Option<String>) -> Result<(), Refusal> {
    let pod = json!({"containers": [{"name": "c", "image": "i"}]});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": {"spec": pod}}});
    let object = Companion {
        kind: CompanionKind::ConfigMap,
        name: map.into(),
        digest: map.into(),
        content: content.map(Arc::new),
    };
    let spec =
        WorkloadSpec { manifest: Some(NativeManifest::new(&job)), objects: vec![object], ..WorkloadSpec::default() };
    world.apply(Command::Submit { key: key(name), uid: uid(name), spec: Box::new(spec) }).map(drop)
}

#[test]
fn a_content_is_stored_once_and_stays_while_a_workload_uses_it() {
    let mut world = world();
    assert!(submit(&mut world, "a", "code", None).is_err(), "nobody has sent it");
    submit(&mut world, "a", "code", Some("{}".into())).unwrap();
    submit(&mut world, "b", "code", None).unwrap();
    assert_eq!(world.state.workloads[&key("a")].spec.objects[0].content, None);
    for (name, stays) in [("a", true), ("b", false)] {
        world.apply(Command::Cancel { key: key(name) }).unwrap();
        world.now_ms += 2 * HOUR_MS;
        world.submit(&format!("after-{name}"), (1, 1), |_| {});
        assert_eq!(world.state.contents.get(&key("a").namespace, "code").is_some(), stays, "after {name}");
    }
}

#[test]
fn the_contents_of_a_namespace_are_limited() {
    let mut world = world();
    let accepted = (0..300)
        .take_while(|n| submit(&mut world, &format!("w{n}"), &format!("m{n}"), Some("x".repeat(256 << 10))).is_ok());
    assert_eq!(accepted.count(), 256);
    submit(&mut world, "sharing", "m0", None).unwrap();
}

#[test]
fn free_retries_end_even_if_each_attempt_runs_for_long() {
    let mut world = world();
    world.submit("a", (1, 1), |_| {});
    let mut attempts = 0;
    while attempts < 100 && !world.plan().bindings.is_empty() {
        attempts += 1;
        world.report("a", AttemptState::Running);
        world.now_ms += HOUR_MS;
        world.report("a", script::state_of("infrastructure"));
        world.now_ms += HOUR_MS;
    }
    assert_eq!((attempts, world.state.workloads[&key("a")].phase), (MAX_FREE_RETRIES + 1, Phase::Failed));
}
