//! Ray's own CLI and Python client against the Jobs API.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::runtime::process::{default_cache_dir, install_ray};
use anyhow::{Context, ensure};
use serde_json::json;
use testbed::{Component, Image};

use crate::TestResult;
use crate::environment::{TestEnvironment, wait_for};
use crate::federation::{Federation, free_port};
use crate::laptop::{Laptop, pods};
use crate::planes::runtime;
use crate::program::Program;
use crate::sign_in::secure_dev;

/// The time limit of a step that may start several Ray clusters on a busy machine.
const PATIENCE: Duration = Duration::from_secs(900);
/// A head and a worker, which together need all of [`FLEET`].
const SHAPE: &str = "head-cpu=700m,head-memory=3Gi,cpu=300m,memory=2Gi";
const FLEET: &str = r#"
[[cluster]]
name = "north"
region = "eu"
nodes = [{ name = "n", count = 1, cpu = 1, memory = "8Gi" }]
"#;

/// Returns a machine with Tidewater's CLI and Ray's. `$PREFIX` has the shape of a job.
fn laptop<'a>(test_env: &'a TestEnvironment, servers: &[String]) -> anyhow::Result<Laptop<'a>> {
    let python =
        runtime()?.block_on(install_ray(&default_cache_dir(), Arc::new(|_| {}))).map_err(anyhow::Error::msg)?;
    let programs = python.parent().map(PathBuf::from).context("Python has no folder")?;
    let shape = format!("{SHAPE},image={}", Image::Ray.reference().replace('/', "%2F"));
    std::fs::create_dir_all(test_env.path("app"))?;
    test_env.write("app/job.py", include_str!("ray_job.py"))?;
    test_env.write("app/uploaded.py", "def square(number):\n    return number * number\n")?;
    test_env.write("ray_client.py", include_str!("ray_client.py"))?;
    Ok(Laptop::of(test_env, servers)
        .with("RAY_BIN", programs.display())
        .with("PREFIX", format!("/ray/default/{shape}"))
        .with("SMALL_IMAGE", Image::Batch.reference())
        .with("RAY_USAGE_STATS_ENABLED", 0)
        .with("PYTHONUNBUFFERED", 1)
        .with("no_proxy", "*"))
}

/// Starts a script in which `ray` is Ray's CLI.
fn start(laptop: &Laptop<'_>, script: &str) -> anyhow::Result<Program> {
    laptop.start(&format!("unset RAY_ADDRESS RAY_API_SERVER_ADDRESS; PATH=$RAY_BIN:$PATH\n{script}"))
}

fn finish(mut script: Program) -> anyhow::Result<String> {
    let status = script.until_ended(PATIENCE).with_context(|| script.out() + &script.err())?;
    ensure!(status.success(), "{}{}", script.out(), script.err());
    Ok(script.out())
}

fn run(laptop: &Laptop<'_>, script: &str) -> anyhow::Result<String> {
    finish(start(laptop, script)?)
}

fn until_printed(script: &mut Program, text: &str) -> anyhow::Result<()> {
    let printed = wait_for(text, PATIENCE, || {
        let has_ended = script.until_ended(Duration::ZERO).is_ok();
        let has_printed = script.out().contains(text);
        ensure!(has_printed || !has_ended, "it has ended");
        Ok(has_printed.then_some(()))
    });
    printed.with_context(|| script.out() + &script.err())
}

const FILL: &str = r#"
submit --name blocker --image "$SMALL_IMAGE" --cpu 1 --memory 64Mi -- sh -c 'trap exit TERM; sleep 3600 & wait'
tidewater wait blocker --for running
"#;

const SUBMIT: &str = r#"
ray job submit --address "$FOLLOWER$PREFIX" --submission-id My_Job --working-dir app \
  --runtime-env-json '{"env_vars": {"COUNT": "100"}}' -- python3 job.py
"#;

const STOP: &str = r#"
curl -fsS "$FOLLOWER$PREFIX/api/jobs/" --json '{"entrypoint": "true", "submission_id": "unwanted"}'
has "$(ray job stop --address "$FOLLOWER" unwanted)" "Job 'unwanted' was stopped"
tidewater cancel blocker
"#;

const PREEMPT: &str = r#"submit --name urgent --priority 1 --image "$SMALL_IMAGE" --cpu 1 --memory 64Mi -- true"#;

/// The upload went through another replica, if there is one.
const FAIL: &str = r#"
code=0
said=$(ray job submit --address "$LEADER$PREFIX" --submission-id failing --working-dir app \
  --metadata-json '{"tidewater.dev/workers": "0"}' -- python3 job.py fail 2>&1) || code=$?
has "$said" 'already exists, skipping upload'
has "$said" 'giving up'
has "$said" "Job 'failing' failed"
same $code 1
listed=$(ray job list --address "$LEADER")
has "$listed" driver_exit_code=3
has "$listed" "submission_id='My_Job'"
[[ $listed != *blocker* ]]
has "$(ray job logs --address "$LEADER" My_Job)" 'sums [328350, 328350]'
ray job delete --address "$LEADER" failing
fails 1 'does not exist' ray job status --address "$LEADER" failing
"#;

/// A job waits for a full fleet, is followed through `disturb`, is preempted, and succeeds. Others are stopped and fail.
fn life_of_a_job(laptop: &Laptop<'_>, disturb: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    run(laptop, FILL)?;
    let mut tail = start(laptop, SUBMIT)?;
    until_printed(&mut tail, "the job waits")?;
    run(laptop, STOP)?;
    until_printed(&mut tail, "tick 3 ")?;
    disturb()?;
    let later = tail.out().matches("tick ").count() + 5;
    until_printed(&mut tail, &format!("tick {later} "))?;
    run(laptop, PREEMPT)?;
    let printed = finish(tail)?;
    let ticks = printed.lines().filter(|line| line.starts_with("tick "));
    ensure!(ticks.zip(1..).all(|(line, number)| line == format!("tick {number} ☃")), "{printed}");
    for text in ["not UTF-8: \u{fffd}\n", "starts again, as attempt 2", "sums [328350, 328350]", "'My_Job' succeeded"] {
        ensure!(printed.matches(text).count() == 1, "{text:?} is not there once: {printed}");
    }
    ensure!(!printed.contains("may be incomplete"), "{printed}");
    run(laptop, FAIL).map(drop)
}

fn federation(test_env: &TestEnvironment, replicas: usize) -> anyhow::Result<Federation<'_>> {
    let federation = Federation::prepare_of(test_env, replicas, &["north"], FLEET)?.start_all()?;
    let pool = json!({
        "apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": "default"},
        "spec": {"preemptionWithin": "byPriority"},
    });
    let file = test_env.write("pool.yaml", &pool.to_string())?;
    test_env.run(&["--server", &federation.api.places().join(","), "pool", "apply", "-f", &file])?.with_code(0)?;
    Ok(federation)
}

/// The tail outlives the leader and the agent.
pub fn as_processes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = federation(test_env, 3)?;
    let leader = federation.api.leader()? as usize;
    let servers = federation.api.places();
    let laptop = laptop(test_env, servers)?.with("LEADER", &servers[leader - 1]).with("FOLLOWER", &servers[leader % 3]);
    life_of_a_job(&laptop, || {
        federation.kill_coordinator(leader);
        federation.kill_agent(0);
        federation.start_agent(0)?;
        federation.start_coordinator(leader)
    })?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// The same with KubeRay, and the checks of the Python client. The image has no pip.
pub fn in_pods(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut stage = pods::stage(test_env, &[Image::Batch, Image::Ray], &[Component::KubeRay])?;
    stage.set_pool(json!({"preemptionWithin": "byPriority", "resources": {"cpu": {"limit": "1"}}}))?;
    let server = &stage.federation.api.places()[..1];
    let laptop = laptop(test_env, server)?.with("LEADER", &server[0]).with("FOLLOWER", &server[0]);
    life_of_a_job(&laptop, || stage.replace_agent(|_| Ok(()))).map_err(|error| error.context(stage.state()))?;
    run(&laptop, r#"python ray_client.py "$LEADER$PREFIX" --without-pip"#)
        .map_err(|error| error.context(stage.state()))?;
    stage.end()
}

/// The checks of the Python client pass on the process runtime.
pub fn client_on_tidewater(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = federation(test_env, 1)?;
    run(&laptop(test_env, federation.api.places())?, r#"python ray_client.py "$TIDEWATER_SERVER$PREFIX""#)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// The agent's program for nodes keeps the head on loopback, and leaves out the part that queries clouds.
const REAL_HEAD: &str = r#"
short=$(mktemp -d /tmp/ray.XXXXXX)
python "$REPOSITORY/agent/process/src/ray_node.py" "$short/0" - --head --block --disable-usage-stats \
  --node-ip-address=127.0.0.1 --port="$GCS" --dashboard-host=127.0.0.1 --dashboard-port="$DASHBOARD" \
  --dashboard-agent-listen-port="$AGENT" --temp-dir="$short/t" --num-cpus=1 --object-store-memory=100000000 \
  --min-worker-port=0 --max-worker-port=0 --resources='{"licence": 1}' >head.log 2>&1 &
trap 'kill $!; wait; rm -r "$short"' EXIT
eventually prints ALIVE curl -s "http://127.0.0.1:$DASHBOARD/nodes?view=summary"
python ray_client.py "http://127.0.0.1:$DASHBOARD"
"#;

/// They also pass on a real head, so they describe Ray and not Tidewater.
pub fn client_on_a_real_head(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let laptop = laptop(test_env, &[])?.with("GCS", free_port()?).with("DASHBOARD", free_port()?);
    run(&laptop.with("AGENT", free_port()?), REAL_HEAD)?;
    Ok(TestResult::Passed)
}

/// No cluster has room for the job, so none starts Ray.
const SIGN_IN: &str = r#"
job() { ray job "$1" --verify dev/access/ca.pem --address "$SERVER/ray/${NAMESPACE:-team-a}/cpu=9999" "${@:2}"; }
fails 1 'Authentication required' job list
export RAY_AUTH_MODE=token RAY_AUTH_TOKEN=$(tidewater token create ci --group team-a | tail -1)
NAMESPACE=team-b fails 1 'needs an AccessBinding' job submit --working-dir app -- true
job submit --submission-id waits --working-dir app -- true >tail 2>&1 &
eventually grep -q 'the job waits' tail
has "$(tidewater audit)" 'create raysubmissions'
tidewater token revoke ci
code=0
wait $! || code=$?
has "$(cat tail)" 'closed unexpectedly' && same $code 1
"#;

/// Ray's token is one of Tidewater's, over HTTPS. A tail that breaks off is an error for the client.
pub fn signs_in(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut dev, url, _) = secure_dev(test_env)?;
    let laptop = laptop(test_env, &[])?.with("TIDEWATER_KUBECONFIG", test_env.path("dev/kubeconfig").display());
    run(&laptop.with("SERVER", url), &format!("unset TIDEWATER_SERVER{SIGN_IN}"))?;
    dev.terminate()?;
    Ok(TestResult::Passed)
}
