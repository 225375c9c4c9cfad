//! Ray attempts. Each attempt has its own Ray cluster with a raylet per member, and a driver that
//! submits and follows a single job.
//!
//! Every node runs `ray start --block`, so all of Ray's processes are descendants of the guard,
//! which ends them; `ray stop` would end every Ray on the machine. The job is followed by a program
//! under the guard instead of the agent: see `ray_driver.py`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use agent_cluster::MemberAssignment;
use agent_runtime::guard::plan::{Plan, Process, Ready, Resize, Role};
use agent_runtime::guard::record::GuardRecord;
use agent_runtime::members::Member;
use agent_runtime::{DASHBOARD_TIME, ray_job, task};
use protocol::control::LaunchOrder;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::environment::BaseEnvironment;
use crate::page::PageAddress;
use crate::ports::free_ports;
use crate::prepare::Layout;
use crate::prepare_error::PrepareError;
use crate::python::{Progress, PythonEnv};
use crate::users::STATUS;
use crate::{durable, private_dir};

/// The only address that Ray listens on.
const ADDRESS: &str = "127.0.0.1";
/// The shared memory for objects per node, in bytes. It is small because many nodes share one
/// machine here.
const OBJECT_STORE: u64 = 100_000_000;
/// Time between SIGTERM and SIGKILL, in ms. Ray's daemons end well within it, and their data isn't
/// worth a longer wait.
const END_GRACE_MS: u64 = 3_000;
/// The ports that a node picks long before it listens on them. By default they are ephemeral ports, which any outgoing
/// connection can take meanwhile.
const PORT_OPTIONS: [&str; 4] =
    ["dashboard-agent-listen-port", "dashboard-agent-grpc-port", "runtime-env-agent-port", "metrics-export-port"];

/// Returns the environment for Ray: Ray with its job server and Ray Train, and numpy for the examples.
pub(super) fn python_env() -> PythonEnv {
    PythonEnv {
        title: "Ray 2.52.1",
        key: "ray-train-2.52.1",
        packages: &["ray[default,train]==2.52.1", "numpy>=1.26,<3"],
    }
}

/// Installs Ray and returns the Python program of its environment.
pub async fn install(cache: &Path, progress: Progress) -> Result<PathBuf, String> {
    python_env().ready(cache, progress).await.map_err(|e| e.to_string())
}

/// The file in the attempt's folder with the data that a node needs to join the Ray cluster.
const CLUSTER: &str = "ray.json";
/// The variable with the secret of an attempt's Ray cluster.
const TOKEN: &str = "RAY_AUTH_TOKEN";

/// The Ray cluster of one attempt.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Cluster {
    python: PathBuf,
    node_program: PathBuf,
    gcs: u16,
    dashboard: u16,
    temp: PathBuf,
    scratch: PathBuf,
    /// The environment of every node, with the cluster's secret.
    env: BTreeMap<String, String>,
    /// The custom resources of every node.
    #[serde(default)]
    resources: Map<String, Value>,
}

impl Cluster {
    /// Creates the process of a node. `place` names the folder of its sockets and must be short and
    /// unique.
    fn node(
        &self,
        record: &GuardRecord,
        member: &Member,
        place: &str,
        mut env: BTreeMap<String, String>,
    ) -> std::io::Result<Process> {
        let Self { gcs, dashboard, .. } = self;
        let head = member.group.as_str() == "head";
        let ports: [u16; PORT_OPTIONS.len()] = free_ports()?;
        let sockets = self.scratch.join(place);
        let address = if head { "-".to_owned() } else { format!("{ADDRESS}:{gcs}") };
        let mut argv = vec![shown(&self.python), shown(&self.node_program), shown(&sockets), address];
        if head {
            argv.extend([
                "--head".to_owned(),
                format!("--port={gcs}"),
                "--include-dashboard=true".to_owned(),
                format!("--dashboard-host={ADDRESS}"),
                format!("--dashboard-port={dashboard}"),
                format!("--temp-dir={}", shown(&self.temp)),
                "--disable-usage-stats".to_owned(),
            ]);
        } else {
            argv.push(format!("--address={ADDRESS}:{gcs}"));
        }
        argv.extend(node_arguments(member, self.resources.clone()));
        argv.extend(PORT_OPTIONS.iter().zip(ports).map(|(option, port)| format!("--{option}={port}")));
        env.extend(self.env.clone());
        Ok(Process {
            name: member.name(),
            argv,
            env,
            cwd: Some(super::code::directory(record))
                .filter(|code| code.is_dir())
                .unwrap_or_else(|| record.path("work")),
            log: record.path("logs").join(format!("{}.log", member.name())),
            role: Role::Extra,
        })
    }
}

/// Returns the address of the dashboard, if the attempt is prepared. Blocks.
pub(super) fn page(record: &GuardRecord) -> std::io::Result<Option<PageAddress>> {
    let cluster = durable::read_json::<Cluster>(&record.path(CLUSTER))?;
    Ok(cluster.map(|cluster| PageAddress { port: cluster.dashboard, token: cluster.env.get(TOKEN).cloned() }))
}

/// A change of a running attempt's members.
pub(super) struct MemberChange<'a> {
    /// The members that should run.
    pub members: &'a [MemberAssignment],
    /// The members to remove.
    pub leaving: &'a [MemberAssignment],
    /// Time that these get to end before they are killed, in ms.
    pub grace_ms: u64,
}

/// Returns the nodes to add to those of the plan, and the ones to remove. Blocks.
pub(super) fn resize(
    record: &GuardRecord,
    order: &LaunchOrder,
    base: &BaseEnvironment,
    change: MemberChange<'_>,
) -> std::io::Result<Resize> {
    let plan = record.plan()?;
    let cluster = durable::read_json::<Cluster>(&record.path(CLUSTER))?;
    let (Some(plan), Some(cluster)) = (plan, cluster) else {
        return Err(std::io::Error::other("only a prepared Ray cluster can be resized"));
    };
    // A member that was planned before keeps its process and ports, because the guard may already
    // run it.
    let before = record.resize()?.unwrap_or_default();
    let mut start = vec![];
    for assigned in change.members {
        let member = member_of(order, assigned);
        let name = member.name();
        if plan.processes.iter().any(|p| p.name == name) {
            continue;
        }
        match before.start.iter().find(|p| p.name == name) {
            Some(known) => start.push(known.clone()),
            None => {
                let group = order.placement.iter().position(|g| g.group == assigned.group).unwrap_or_default();
                let place = format!("{group}x{}", assigned.rank);
                let mut node = cluster.node(record, &member, &place, base.of_member(&member, []))?;
                super::setup::add(&mut node, &order.spec, record);
                start.push(node);
            }
        }
    }
    let end = change.leaving.iter().map(|assigned| member_of(order, assigned).name()).collect();
    Ok(Resize { start, end, grace_ms: change.grace_ms })
}

fn member_of(order: &LaunchOrder, assigned: &MemberAssignment) -> Member {
    let group = order.placement.iter().find(|g| g.group == assigned.group);
    Member {
        group: assigned.group.clone(),
        index: assigned.rank,
        rank: assigned.rank,
        local_rank: 0,
        node: assigned.node.clone(),
        each: group.map_or(protocol::resources::Resources::ZERO, |group| group.each),
        devices: assigned.devices.iter().map(|d| u32::from(*d)).collect(),
    }
}

/// Creates the plan with head, workers and driver. `scratch` must have a short path and belong to
/// this attempt.
pub(super) fn plan(layout: &Layout<'_>, python: &Path, scratch: &Path) -> Result<Plan, PrepareError> {
    let spec = layout.order.launch.spec.ray.as_ref().ok_or(PrepareError::NoSection("ray"))?;
    let attempt = layout.order.launch.attempt.to_string();
    let no_port = |e| PrepareError::io(format!("no free port on {ADDRESS}"), e);
    let [gcs, dashboard] = free_ports().map_err(no_port)?;
    let write = |name: &str, bytes: &[u8]| -> Result<PathBuf, PrepareError> {
        let path = layout.record.path(name);
        durable::write(&path, bytes).map_err(|e| PrepareError::io(format!("cannot write {}", path.display()), e))?;
        Ok(path)
    };
    let node_program = write("ray_node.py", include_bytes!("ray_node.py"))?;
    let driver_program = write("ray_driver.py", include_bytes!("ray_driver.py"))?;
    let temp = scratch.join("t");
    private_dir(&temp).map_err(|e| PrepareError::io(format!("cannot make {}", temp.display()), e))?;

    let cluster = Cluster {
        python: python.to_owned(),
        node_program,
        gcs,
        dashboard,
        temp: temp.clone(),
        scratch: scratch.to_owned(),
        env: shared_environment(layout, python),
        resources: ray_job::custom_resources(&layout.order.launch.spec),
    };
    // Members that are added later join the same cluster.
    let kept = durable::write_json(&layout.record.path(CLUSTER), &cluster);
    kept.map_err(|e| PrepareError::io(format!("cannot write the attempt's {CLUSTER}"), e))?;
    let mut processes = Vec::new();
    for (n, member) in layout.members.iter().enumerate() {
        let env = layout.base.of_member(member, []);
        let node = cluster.node(layout.record, member, &n.to_string(), env).map_err(no_port)?;
        processes.push(Process { role: Role::Supports, ..node });
    }
    let shared = cluster.env;

    let (ready, verdict) = (layout.record.path(STATUS).join("ready"), layout.record.path(STATUS).join("verdict.json"));
    let mut entrypoint = task::expand(&layout.order.launch, &spec.entrypoint);
    // Ray starts the entrypoint in the working directory of its runtime environment.
    if spec.job.as_ref().is_none_or(|job| job.environment().get("working_dir").is_none_or(Value::is_null)) {
        entrypoint = format!("cd {} && {entrypoint}", quoted(&shown(&layout.working_dir)));
    }
    let job = json!({
        "id": attempt,
        "dashboard": format!("http://{ADDRESS}:{dashboard}"),
        "nodes": layout.members.len(),
        "entrypoint": entrypoint,
        "options": spec.job.as_ref().map(|job| job.request()).unwrap_or_default(),
        "packages": spec.job.as_ref().map(|job| job.packages()).unwrap_or_default(),
        "log": temp.join("session_latest/logs").join(format!("job-driver-{attempt}.log")),
        "ready": ready,
        "verdict": verdict,
    });
    let job_file = write("job.json", job.to_string().as_bytes())?;
    let mut env = layout.base.with([]);
    env.extend(shared);
    processes.push(Process {
        name: "driver".to_owned(),
        argv: vec![shown(python), shown(&driver_program), shown(&job_file)],
        env,
        // Set here so that a missing folder is reported as such, not as a failed `cd`.
        cwd: layout.working_dir.clone(),
        log: layout.log("driver"),
        role: Role::Decides,
    });
    Ok(Plan {
        fence_ms: layout.fence_ms(),
        user: None,
        attempt,
        processes,
        ready: Ready::File(ready),
        end_grace_ms: END_GRACE_MS,
        verdict: Some(verdict),
        scratch: vec![scratch.to_owned()],
    })
}

fn shared_environment(layout: &Layout<'_>, python: &Path) -> BTreeMap<String, String> {
    // Two v4 UUIDs have 244 random bits, which only this attempt's processes know.
    let token = format!("{}{}", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple());
    let bin = python.parent().map(shown).unwrap_or_default();
    [
        // Ensures that `python` in an entrypoint is the one with Ray.
        ("PATH", format!("{bin}:{}", layout.base.path())),
        ("RAY_AUTH_MODE", "token".to_owned()),
        (TOKEN, token),
        ("RAY_USAGE_STATS_ENABLED", "0".to_owned()),
        // Ray would start one idle worker per declared core, and this machine may have few real
        // ones.
        ("RAY_enable_worker_prestart", "0".to_owned()),
        ("RAY_prestart_worker_first_driver", "0".to_owned()),
        // Many nodes share few cores here, so a slow start must not count as a failure.
        ("RAY_agent_register_timeout_ms", "150000".to_owned()),
        ("RAY_worker_register_timeout_seconds", "150".to_owned()),
        ("NO_COLOR", "1".to_owned()),
    ]
    .into_iter()
    // A setup may take any time, and its failure ends the attempt anyway.
    .chain(layout.order.launch.spec.setup.as_ref().map(|_| ("TIDEWATER_RAY_START_TIMEOUT", "inf".to_owned())))
    .chain(DASHBOARD_TIME.map(|(name, seconds)| (name, seconds.to_owned())))
    .map(|(name, value)| (name.to_owned(), value))
    .collect()
}

fn node_arguments(member: &Member, mut resources: Map<String, Value>) -> [String; 10] {
    // Lets a task request a member of a group: resources={"GROUP": 0.01}.
    resources.entry(member.group.as_str()).or_insert(json!(1));
    [
        "--block".to_owned(),
        format!("--node-ip-address={ADDRESS}"),
        // Each worker uses a port that the system chooses.
        "--min-worker-port=0".to_owned(),
        "--max-worker-port=0".to_owned(),
        // Ray only supports whole cores.
        format!("--num-cpus={}", member.each.cpu_milli.div_ceil(1000)),
        // `ray start` only accepts whole GPUs. For a share, Ray sees one device, and tasks can
        // request parts of it. The environment tells members which part of the device they may use.
        format!("--num-gpus={}", member.devices.len()),
        format!("--resources={}", Value::from(resources)),
        format!("--memory={}", member.each.memory_mib.saturating_mul(1024 * 1024)),
        format!("--object-store-memory={OBJECT_STORE}"),
        "--log-color=false".to_owned(),
    ]
}

fn shown(path: &Path) -> String {
    path.display().to_string()
}

/// Quotes a word for the shell.
fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the node's program with a stand-in for Ray that prints the dashboard's command.
    const WITHOUT_RAY: &str = r#"
import sys
from unittest.mock import MagicMock
ray = MagicMock()
for name in ["ray", "ray._private", "ray._private.parameter", "ray.scripts", "ray.scripts.scripts"]:
    sys.modules[name] = ray
ray.RayParams = type("RayParams", (), {})
ray.services.start_ray_process = lambda command, _: print(*command)
ray.main = lambda: ray.services.start_ray_process(["dashboard.py"], "dashboard")
exec(sys.argv.pop())
"#;

    #[test]
    fn the_dashboard_queries_no_cloud_metadata() {
        let arguments = ["-c", WITHOUT_RAY, "sockets", "-", include_str!("ray_node.py")];
        let output = std::process::Command::new("python3").args(arguments).output().expect("Python runs");
        let command = String::from_utf8_lossy(&output.stdout);
        let (_, modules) = command.split_once("--modules-to-load=").expect("without a list, Ray loads all modules");
        assert!(modules.contains("JobHead") && !modules.contains("UsageStatsHead"), "{modules}");
    }

    #[test]
    fn shell_quoting_escapes_apostrophes() {
        assert_eq!(quoted("/it's here"), r"'/it'\''s here'");
    }
}
