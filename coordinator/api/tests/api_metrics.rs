//! The metrics of pools and clusters, and their limits. The fake core counts no events, so tests add those.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Settings;
use coordinator::event_counts::Outcome;
use engine::capacity::{Capacity, ClusterCapacity, NodeCapacity};
use engine::commands::{Command, Expect};
use engine::state::State;
use protocol::control::{AttemptReport, AttemptState};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, CommandNumber, Incarnation, LogIndex, Uid, UnixMs};
use protocol::sku::Sku;
use serde_json::{Value, json};

use crate::api_core::http::{JSON, Served, serve};
use crate::api_core::{Core, info, key, node, now};

const PROMETHEUS: (&str, &str) = ("x-prometheus-scrape-timeout-seconds", "10");
const OTHER: &str = r#"pool="(other)""#;

/// A fleet in which everything happened ten minutes ago.
#[derive(Default)]
struct Fleet {
    state: State,
    capacity: Capacity,
}

impl Fleet {
    fn new() -> Self {
        let mut fleet = Self::default();
        fleet.apply(Command::RaiseLevel { to: engine::Level::LATEST });
        fleet
    }

    fn apply(&mut self, command: Command) {
        self.state.apply(LogIndex(self.state.applied.0 + 1), &command, UnixMs(now().0 - 600_000)).outcome.unwrap();
    }

    fn join(&mut self, name: &str, nodes: impl IntoIterator<Item = NodeCapacity>) {
        let info = info(name, "eu", &[]);
        let nodes = nodes.into_iter().collect();
        let frame = ClusterCapacity { sequence: 1, watermark: CommandNumber(0), age_ms: 0, fresh: true, nodes };
        self.capacity.clusters.insert(info.name.clone(), frame);
        self.apply(Command::Join {
            info,
            incarnation: Incarnation(1),
            last_command: CommandNumber(0),
            attempts: vec![],
        });
    }

    fn pool(&mut self, name: &str, spec: Value) {
        let spec = serde_json::from_value(spec).unwrap();
        self.apply(Command::SetPool { name: name.parse().unwrap(), spec, expect: Expect::Any });
    }

    /// Submits copies of a job with one group, and the other fields of `spec`.
    fn submit(&mut self, copies: usize, group: Value, mut spec: Value) {
        spec["batch"] = json!({"command": ["true"], "groups": [group]});
        let spec = Arc::new(serde_json::from_value(spec).unwrap());
        for _ in 0..copies {
            let number = self.state.submitted + 1;
            let key = key(&format!("default/w-{number}"));
            self.apply(Command::Submit { key, uid: Uid(number.into()), spec: Arc::clone(&spec) });
        }
    }

    /// Places all that fits, and reports a state for it.
    fn place(&mut self, state: &AttemptState) -> Vec<AttemptId> {
        let at = self.state.now;
        let bindings = engine::plan::plan(&self.state, &self.capacity, at, usize::MAX).bindings;
        let started = bindings.into_iter().map(|binding| {
            let attempt = AttemptId { workload: binding.uid, number: binding.attempt };
            let cluster = binding.cluster.clone();
            self.apply(Command::Bind(Box::new(binding)));
            let report = AttemptReport {
                attempt,
                revision: 1,
                state: state.clone(),
                resized: None,
                landed: vec![],
                at,
                progress: None,
                object: None,
                additions: Default::default(),
            };
            self.apply(Command::Report { cluster, report });
            attempt
        });
        started.collect()
    }

    async fn serve(self) -> (Core, Served) {
        let core = Core::start_with(self.state);
        core.set(|switches| switches.capacity = self.capacity);
        core.set(|switches| switches.keeps_plan = true);
        // The fake core makes its plan for the first read.
        core.handle.read(coordinator::handle::Consistency::Stale, |_| ()).await.unwrap();
        let api = serve(&core, Settings { timeout: Duration::from_secs(100), ..Settings::default() }).await;
        (core, api)
    }
}

fn gpus(count: u32, model: &str) -> Value {
    json!({"count": 1, "cpu": 1, "memory": "1Gi", "gpus": count, "gpu": [model]})
}

fn fail(core: &Core, pool: &str) {
    let mut pending = core.handle.event_counts().lock();
    *pending.pools.entry(pool.parse().unwrap()).or_default().outcomes.entry(Outcome::Failed("user")).or_default() += 1;
}

/// Returns the values of a metric's series whose labels contain a text.
fn values(text: &str, metric: &str, labels: &str) -> Vec<f64> {
    let prefix = format!("tidewater_{metric}{{");
    let lines = text.lines().filter_map(|line| line.strip_prefix(&prefix)).filter(|rest| rest.contains(labels));
    lines.map(|line| line.rsplit_once(' ').unwrap().1.parse().unwrap()).collect()
}

fn sum(text: &str, metric: &str, labels: &str) -> f64 {
    values(text, metric, labels).iter().sum()
}

#[tokio::test]
async fn queue_is_counted_by_reason() {
    let mut fleet = Fleet::new();
    fleet.join("eu", [node("n", Some("H100"), 8)]);
    fleet.pool("owner", json!({"resources": {"gpu": {"reservation": 8}}}));
    fleet.pool("capped", json!({"resources": {"gpu": {"limit": 1}}}));
    fleet.submit(1, gpus(1, "H100"), json!({"retries": {"limit": 1, "backoff": "1h"}}));
    fleet.place(&AttemptState::Failed { class: FailureClass::User, message: String::new(), exit_code: Some(1) });
    fleet.submit(1_201, gpus(8, "H100"), json!({}));
    fleet.place(&AttemptState::Running);
    fleet.submit(3, gpus(3, "H100"), json!({"pool": "owner"}));
    fleet.submit(4, gpus(2, "H100"), json!({"pool": "capped"}));
    fleet.submit(5, gpus(1, "L4"), json!({}));
    fleet.submit(6, gpus(1, "H100"), json!({"dependsOn": [{"workload": "w-2"}]}));
    fleet.submit(7, gpus(1, "H100"), json!({"preemptible": false}));
    let (_core, api) = fleet.serve().await;
    let text = api.get("/metrics").await.body;
    let reasons = ["backoff", "entitlement", "capacity", "limit", "unplaceable", "dependencies", "reservation"];
    let queued = reasons.map(|reason| sum(&text, "pool_queued_workloads", reason));
    assert_eq!(queued, [1.0, 1_200.0, 3.0, 4.0, 5.0, 6.0, 7.0]);
    for reason in reasons {
        assert!((600.0..1_200.0).contains(&sum(&text, "pool_oldest_wait_seconds", reason)), "{reason}");
    }
    assert_eq!(values(&text, "pool_owed_gpus", ""), [0.0, 0.0, 6.0], "two whole jobs fit the owner's entitlement");
}

#[tokio::test]
async fn idle_gpus_and_faulty_nodes_are_counted() {
    let mut fleet = Fleet::new();
    let mut sick = NodeCapacity { sick: 1, ..node("sick", Some("L4"), 4) };
    sick.free.gpu_milli = 3_000;
    fleet.join("eu", [node("n", Some("H100"), 8), sick]);
    fleet.submit(2, gpus(3, "H100"), json!({}));
    let attempts = fleet.place(&AttemptState::Running);
    let frame = fleet.capacity.clusters.values_mut().next().unwrap();
    frame.watermark = CommandNumber(2);
    frame.nodes[0].free.gpu_milli = 2_000;
    frame.nodes[0].idle_attempts = Some([attempts[0]].into());
    let (_core, api) = fleet.serve().await;
    let text = api.get("/metrics").await.body;
    for metric in ["pool_idle_gpus", "pool_model_idle_gpus", "cluster_idle_gpus", "allocated_idle_gpus"] {
        assert_eq!(sum(&text, metric, ""), 3.0, "{metric}");
    }
    assert_eq!(["", "held", "free", "sick"].map(|state| sum(&text, "cluster_gpus", state)), [12.0, 6.0, 5.0, 1.0]);
    assert_eq!(values(&text, "cluster_nodes", "unhealthy"), [0.0, 1.0]);

    let cordon = api.ask("POST", "/apis/tidewater.dev/v1/clusters/eu/nodes/sick/cordon", &[JSON], "{}").await;
    assert_eq!(cordon.code, 200, "{}", cordon.body);
    // Gauges of two nodes are reused for 0.2 ms.
    tokio::time::sleep(Duration::from_millis(1)).await;
    let text = api.get("/metrics").await.body;
    assert_eq!(["unhealthy", "cordoned"].map(|state| sum(&text, "cluster_nodes", state)), [0.0, 1.0]);
    assert_eq!(sum(&text, "cluster_gpus", "unavailable"), 3.0);
}

#[tokio::test]
async fn prometheus_sees_new_counters_at_zero_first() {
    let (core, api) = Fleet::new().serve().await;
    fail(&core, "default");
    for (headers, expected) in [(&[][..], 1.0), (&[PROMETHEUS], 0.0), (&[PROMETHEUS], 1.0)] {
        let text = api.ask("GET", "/metrics", headers, "").await.body;
        assert_eq!(values(&text, "pool_failures_total", "user"), [expected]);
    }
}

#[tokio::test]
async fn pools_above_the_limit_fold_monotonically() {
    let mut fleet = Fleet::new();
    fleet.pool("parent", json!({}));
    let names: Vec<_> = (1..520).map(|number| format!("p-{number:03}")).collect();
    names.iter().for_each(|name| fleet.pool(name, json!({"parent": "parent"})));
    let (core, api) = fleet.serve().await;
    names.iter().for_each(|name| fail(&core, name));
    let text = api.get("/metrics").await.body;
    assert_eq!(values(&text, "pool_info", "").len(), 501);
    assert_eq!(values(&text, "pool_info", r#"path="parent/p-001""#), [1.0]);
    assert_eq!(["", OTHER].map(|labels| sum(&text, "pool_failures_total", labels)), [519.0, 20.0]);

    for name in ["p-001", "p-519"] {
        core.handle.propose(Command::DeletePool { name: name.parse().unwrap() }).await.unwrap();
    }
    fail(&core, "p-500");
    let text = api.get("/metrics").await.body;
    assert!(!text.contains("p-001"));
    assert_eq!(["p-500", OTHER].map(|labels| sum(&text, "pool_failures_total", labels)), [1.0, 20.0]);
}

#[tokio::test]
async fn clusters_above_the_limit_fold() {
    let mut fleet = Fleet::new();
    for number in 0..510 {
        fleet.join(&format!("c-{number:03}"), [node("n", Some("H100"), 8)]);
    }
    let (core, api) = fleet.serve().await;
    let text = api.get("/metrics").await.body;
    assert_eq!(values(&text, "cluster_phase", "Ready").len(), 501);
    assert_eq!(values(&text, "cluster_successes_total", "").len(), 1_001);
    assert_eq!(["", "(other)"].map(|labels| sum(&text, "cluster_gpus", labels)), [4_080.0, 80.0]);

    core.handle.propose(Command::LoseCluster { cluster: "c-000".parse().unwrap() }).await.unwrap();
    let removal = Command::RemoveCluster { cluster: "c-000".parse().unwrap(), reason: "x".into(), lost_for_good: true };
    core.handle.propose(removal).await.unwrap();
    // Gauges of this many nodes are reused for 51 ms.
    tokio::time::sleep(Duration::from_millis(60)).await;
    assert!(!api.get("/metrics").await.body.contains("c-000"));
}

#[tokio::test]
async fn model_names_add_neither_series_nor_syntax() {
    let mut fleet = Fleet::new();
    fleet.join("eu", [NodeCapacity { sku: Some(Sku::from_driver(r#"a"b\"#)), ..node("n", None, 8) }]);
    (0..50).for_each(|number| fleet.submit(1, gpus(1, &format!("NVIDIA-Typed-{number}")), json!({})));
    let (_core, api) = fleet.serve().await;
    let text = api.get("/metrics").await.body;
    assert!(!text.contains("Typed"));
    assert_eq!(values(&text, "pool_model_pending_gpus", r#"model="(other)""#), [50.0]);
    assert_eq!(["gpus", "cluster_gpus"].map(|metric| sum(&text, metric, r#"="a\"b\\","#)), [8.0; 2]);
}

/// 5,200 full nodes, 200 pools, and 100,000 queued jobs of 5,000 shapes.
#[tokio::test]
async fn large_fleet_is_bounded_and_spares_the_core() {
    let mut fleet = Fleet::new();
    let models: Vec<_> = (0..26).map(|number| format!("NVIDIA-Model-{number}")).collect();
    for (cluster, model) in models.iter().enumerate() {
        fleet.join(&format!("c-{cluster}"), (0..200).map(|number| node(&format!("n-{number}"), Some(model), 8)));
    }
    let pools: Vec<_> = (0..200).map(|number| format!("p-{number}")).collect();
    for pool in &pools {
        fleet.pool(pool, json!({}));
        models.iter().for_each(|model| fleet.submit(1, gpus(8, model), json!({"pool": pool})));
    }
    assert_eq!(fleet.place(&AttemptState::Running).len(), 5_200);
    for pool in &pools {
        models[1..].iter().for_each(|model| fleet.submit(20, gpus(2, model), json!({"pool": pool})));
    }
    let (core, api) = fleet.serve().await;
    core.set(|switches| switches.reads.clear());
    let mut text = String::new();
    for _ in 0..2 {
        let began = Instant::now();
        text = api.get("/metrics").await.body;
        println!("{} lines, {} bytes, {:?}", text.lines().count(), text.len(), began.elapsed());
    }
    assert_eq!(sum(&text, "pool_queued_workloads", ""), 100_000.0);
    for (metric, series) in [("pool_model_allocated_gpus", 2_001), ("allocated_gpus", 5_001)] {
        assert_eq!((values(&text, metric, "").len(), sum(&text, metric, "")), (series, 41_600.0), "{metric}");
    }
    let on_core: Duration = core.switches.lock().unwrap().reads.iter().sum();
    println!("CPU time of the core for both: {on_core:?}");
    assert!(on_core < Duration::from_millis(50), "{on_core:?}");
}
