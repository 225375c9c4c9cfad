//! Logs are whole, or say that they are not, and stay within their limits.

use rustix::process::Signal;

use super::Laptop;
use crate::TestResult;
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};
use crate::federation::{CLUSTERS, Federation};

/// Two members print 20 MB each. Each reader is slow, so that it is in the middle of the log when its coordinator stops.
const READERS: &str = r#"
submit --name big --count 2 --wait -- seq -f '%099.0f' 200000
read_slowly() { (set +e; "${@:2}" 2>"$1.err"; echo $? >"$1.code") | { dd bs=1 count=1 status=none; touch "$1.begun"; eventually test -e stopped; cat; } >"$1.log"; }
read_slowly cli tidewater logs big &
read_slowly python env PYTHONPATH="$REPOSITORY/client/python" python3 -B -c 'import tidewater; [print(line) for line in tidewater.Client().get("big").logs(follow=True)]' &
read_slowly alone env TIDEWATER_SERVER="$FIRST" tidewater logs big &
read_slowly curl curl -sS --noproxy '*' "$FIRST/logs/default/big" &
wait
seq -f '%099.0f' 200000 >expected
for reader in cli python; do
  same "$(cat $reader.code $reader.err)" 0
  same "$(wc -l <$reader.log)" 400000
  for member in 0 1; do sed -n "s/^workers-$member | //p" $reader.log | cmp - expected; done
done
same "$(cat alone.code)" 4
has "$(cat alone.err)" 'the log is incomplete'
same "$(cat curl.code)" 18
"#;

pub fn resume_or_fail(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::start(test_env)?;
    let laptop = Laptop::of(test_env, federation.api.places()).with("FIRST", &federation.api.places()[0]);
    let readers = laptop.start(READERS)?;
    let has_begun = |reader: &&str| test_env.path(&format!("{reader}.begun")).exists();
    wait_for("the readers", TIMEOUT, || Ok(["cli", "python", "alone", "curl"].iter().all(has_begun).then_some(())))?;
    federation.coordinator(1)?.terminate()?;
    federation.kill_coordinator(1);
    test_env.write("stopped", "")?;
    laptop.finish(readers)?;

    // A silent agent doesn't hide the kept copy, whose gap is noted for each member.
    let laptop = Laptop::of(test_env, &federation.api.places()[1..2])
        .with("LOGS", federation.data_dir(2).join("logs").display());
    laptop.run(r#"eventually prints main.log ls -R "$LOGS""#)?;
    (0..CLUSTERS.len()).try_for_each(|place| federation.agent(place).map(|agent| agent.signal(Signal::STOP)))?;
    let read = laptop.run(
        r#"
        same "$(tidewater logs big --worker 1 --tail 1)" "$(printf '%099d' 200000)"
        same "$(tidewater logs big --worker 1 | grep -c 'lines of this log that are not kept')" 1
        "#,
    );
    (0..CLUSTERS.len()).try_for_each(|place| federation.agent(place).map(|agent| agent.signal(Signal::CONT)))?;
    read?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// The kept copy lacks the middle of these 40 MB.
const SLOW_READER: &str = r#"
submit --name big --wait -- seq -f '%0999.0f' 40000
eventually prints main.log ls -R "$LOGS"
tidewater logs big | { dd bs=1 count=1 status=none; touch begun; eventually test -e stopped; cat; } >big.log
same "$(wc -l <big.log)" 40000
seq -f '%0999.0f' 40000 | cmp - big.log
"#;

pub fn outlast_an_agent_restart(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = one_cluster(test_env, &[])?;
    let logs = federation.data_dir(1).join("logs");
    let laptop = Laptop::of(test_env, federation.api.places()).with("LOGS", logs.display());
    let reader = laptop.start(SLOW_READER)?;
    wait_for("the reader", TIMEOUT, || Ok(test_env.path("begun").exists().then_some(())))?;
    federation.agent(0)?.terminate()?;
    test_env.write("stopped", "")?;
    // The reader uses up its buffers meanwhile.
    std::thread::sleep(std::time::Duration::from_secs(3));
    federation.start_agent(0)?;
    laptop.finish(reader)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// The cost is counted in the bytes that the agent reads.
const TAIL: &str = r#"
submit --name huge -- sh -c 'yes "$(printf %0999d 7)" | head -c 1000000000; echo last; exec sleep 900'
eventually prints last tidewater logs huge --tail 1
[ "$(du -sm "$AGENT_DIR" | cut -f1)" -gt 950 ]
read_bytes() { sed -n 's/^rchar: //p' /proc/$AGENT/io; }
before=$(read_bytes)
same "$(tidewater logs huge --tail 1)" last
same "$(tidewater logs huge --tail 3 | wc -c)" 2005
same "$(curl -sf --noproxy '*' "$TIDEWATER_SERVER/api/v1/namespaces/default/pods/huge-0/log?tailLines=1")" last
[ $(($(read_bytes) - before)) -lt 10000000 ]
tidewater cancel huge
fails 1 cancelled tidewater wait huge
"#;

pub fn tail_of_a_gigabyte(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = one_cluster(test_env, &["--max-log-of-attempt", "2Gi"])?;
    let laptop = Laptop::of(test_env, federation.api.places()).with("AGENT_DIR", federation.agent_dir(0).display());
    laptop.with("AGENT", federation.agent(0)?.pid()).run(TAIL)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

const LIMITS: &str = r#"
submit --name quiet --wait -- echo result
submit --name loud --wait -- seq 3000000
tidewater logs loud >loud.log
same "$(sed -n '1p;$p' loud.log | xargs)" '1 3000000'
grep -q '^\[bytes of this log that are not kept: [0-9]*\]$' loud.log
[ "$(wc -c <loud.log)" -lt $((4 << 20)) ]
submit --name sweep --array 0-9 --wait -- seq 1000000
fits() { [ "$(du -scm "$AGENT_DIR"/attempts/*/logs | tail -1 | cut -f1)" -le 16 ]; }
eventually fits
grep -rq result "$AGENT_DIR"/attempts/*/logs
"#;

pub fn stay_within_limits(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = one_cluster(test_env, &["--max-logs", "16Mi"])?;
    Laptop::of(test_env, federation.api.places()).with("AGENT_DIR", federation.agent_dir(0).display()).run(LIMITS)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

fn one_cluster<'a>(test_env: &'a TestEnvironment, agent_arguments: &[&str]) -> anyhow::Result<Federation<'a>> {
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.agent_arguments = agent_arguments.iter().map(|argument| (*argument).to_owned()).collect();
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    Ok(federation)
}

/// Starts jobs whose logs a kubelet makes hard to read. It rotates a log at 10 MiB, and looks every 10 seconds.
pub const BEGIN_IN_PODS: &str = r#"
small=(--image "$IMAGE" --cpu 100m --memory 128Mi)
submit --name silent "${small[@]}" -- sh -c 'trap "echo saved; exit" TERM; echo before; sleep 35; echo after; sleep 900 & wait'
submit --name rotated "${small[@]}" -- sh -c 'echo first; until [ -e /dev/shm/go ]; do sleep 0.2; done; yes $(printf %0999d 7) | head -n 12000; sleep 25; echo last; sleep 900 & wait'
# Nobody can read what the kubelet rotates before it has reported the container's start.
eventually grep -rqs 'first$' "$AGENT_DIR"
$CLUSTER exec "$($CLUSTER get pods -o name | grep rotated)" -- touch /dev/shm/go
tidewater logs silent --follow >silent.log 2>&1
same "$(xargs <silent.log)" 'before after saved'
"#;

pub const END_IN_PODS: &str = r#"
eventually grep -q after silent.log
eventually prints last tidewater logs rotated --tail 1
pod=$($CLUSTER get pods -o name | grep rotated)
same "$($CLUSTER logs $pod)" last
is_whole() { same "$(tidewater logs rotated | uniq -c | awk '{print $1, substr($2, 1, 5)}' | xargs)" '1 first 12000 00000 1 last'; }
is_whole
for job in silent rotated; do tidewater cancel $job; fails 1 cancelled tidewater wait $job; done
is_whole
eventually prints saved grep -rh saved "$LOGS"
eventually prints first grep -rh first "$LOGS"
"#;
