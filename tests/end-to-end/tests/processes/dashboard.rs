//! The web pages of real Ray and Spark, opened with `tidewater dashboard`. This includes workloads
//! without a page, and an agent that is down.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::api::{batch, text};
use super::environment::{MARK, TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation, free_port};
use super::program::Program;
use crate::TestResult;

/// A status code and the response body.
type Answer = (u16, String);

/// Sends a request over a new connection.
fn get(port: u16, path: &str, token: Option<&str>) -> anyhow::Result<Answer> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let token = token.map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
    write!(stream, "GET {path} HTTP/1.1\r\nhost: 127.0.0.1\r\n{token}connection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let code = answer.split(' ').nth(1).and_then(|code| code.parse().ok());
    Ok((code.with_context(|| format!("{path}: no answer but {answer:?}"))?, answer))
}

/// Returns the token that `tidewater dashboard` prints for Ray.
fn token(shown: &Program) -> anyhow::Result<String> {
    let before = "it requires this token: ";
    shown.says(before, TIMEOUT)?;
    let token = shown.err().split(before).nth(1).and_then(|rest| rest.lines().next().map(str::to_owned));
    token.context("the token")
}

/// Requests something from a Ray workload's page as soon as it is available. Returns the response. Without
/// the token, there must be none.
pub fn visit(
    test_env: &TestEnvironment,
    servers: &str,
    name: &str,
    path: &str,
    within: Duration,
) -> anyhow::Result<String> {
    let mut message = String::new();
    let answer = wait_for(&format!("the page of {name}"), within, || {
        let mut shown = test_env.start("visit", &["--server", servers, "dashboard", name])?;
        let port = match port(&mut shown) {
            Ok(port) => port,
            // The command ended without an address, and printed the reason.
            Err(_) => {
                message = shown.err();
                ensure!(!message.contains("has ended ("), "it is over: {message}");
                std::thread::sleep(Duration::from_millis(500));
                return Ok(None);
            }
        };
        let token = token(&shown)?;
        ensure!(!get(port, path, None).is_ok_and(|(code, _)| code == 200), "it requires no token");
        let answer = get(port, path, Some(&token));
        shown.terminate()?;
        match answer {
            Ok((200, answer)) => Ok(Some(answer)),
            other => {
                message = format!("{other:?}");
                Ok(None)
            }
        }
    });
    answer.with_context(|| message)
}

/// Makes a workload for this test.
fn workload(test_env: &TestEnvironment, name: &str, mut spec: Value) -> Value {
    spec["env"] = json!({MARK: test_env.mark()});
    spec["workingDir"] = json!(test_env.path(""));
    json!({
        "apiVersion": "tidewater.dev/v1", "kind": "Workload",
        "metadata": {"name": name, "namespace": "default", "uid": uuid::Uuid::new_v4().to_string()},
        "spec": spec,
    })
}

/// The pages of a Ray cluster and a Spark application are available exactly as long as they run.
pub fn of_ray_and_spark(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let python = Command::new("python3").args(["-c", "import venv, ensurepip"]).output();
    if !python.is_ok_and(|ran| ran.status.success()) {
        return Ok(TestResult::Unsupported("there is no python3 with venv: Ray and Spark need it".into()));
    }
    let mut federation = Federation::start(test_env)?;
    let servers = federation.api.places().join(",");
    let cli = |arguments: &[&str]| test_env.run(&[&["--server", &servers], arguments].concat());
    cli(&["dashboard", "nobody"])?.with_code(3)?.says("nobody")?;
    federation.api.submit(&batch("plain", &["sleep", "1"], 1, &[(MARK, test_env.mark().to_owned())]))?;
    cli(&["dashboard", "default/plain"])?.with_code(1)?.says("is a batch workload and has no dashboard")?;

    ray(test_env, &mut federation)?;
    cli(&["dashboard", "rays"])?.with_code(1)?.says("has ended (Succeeded); its dashboard is no longer available")?;
    match Command::new("java").arg("-version").output().is_ok_and(|ran| ran.status.success()) {
        true => spark(test_env, &federation)?,
        false => eprintln!("    without Spark: there is no Java"),
    }
    federation.stop()?;
    Ok(TestResult::Passed)
}

fn ray(test_env: &TestEnvironment, federation: &mut Federation<'_>) -> anyhow::Result<()> {
    let group = json!({"name": "w", "count": 1, "cpu": 1, "memory": "1Gi"});
    let spec = json!({"ray": {
        "entrypoint": "while [ ! -e ray-ends ]; do sleep 0.2; done",
        "head": {"cpu": 1, "memory": "1Gi"}, "workers": [group],
    }});
    federation.api.submit(&workload(test_env, "rays", spec))?;
    let running = federation.api.until("rays", &["Running"], TIMEOUT)?;
    let place = CLUSTERS.iter().position(|name| *name == text(&running["status"]["cluster"])).context("its cluster")?;
    let servers = federation.api.places().join(",");
    let mut shown = test_env.start("dashboard", &["--server", &servers, "dashboard", "default/rays"])?;
    let port = port(&mut shown)?;
    shown.says("Ray's dashboard of default/rays, attempt 1", TIMEOUT)?;
    let token = token(&shown)?;
    let (code, answer) = get(port, "/api/version", Some(&token))?;
    ensure!(code == 200 && answer.contains("ray_version"), "{answer}");
    // Ray itself responds.
    let (code, answer) = get(port, "/api/version", None)?;
    ensure!(code == 401 || code == 403, "{answer}");
    let (code, answer) = get(port, "/", None)?;
    ensure!(code == 200 && answer.contains("<html"), "{answer}");
    // Several connections at once, like a browser.
    let many: Vec<_> = (0..6)
        .map(|_| {
            let token = token.clone();
            std::thread::spawn(move || get(port, "/api/jobs/", Some(&token)).map(|(code, _)| code))
        })
        .collect();
    for one in many {
        ensure!(one.join().map_err(|_| anyhow::anyhow!("a visit panicked"))?? == 200, "a visit of many failed");
    }

    federation.kill_agent(place);
    let (code, answer) = get(port, "/", None)?;
    ensure!(code == 503 && answer.contains("workload default/rays"), "{answer}");
    federation.start_agent(place)?;
    wait_for("the page to be back", TIMEOUT, || Ok((get(port, "/", None)?.0 == 200).then_some(())))?;
    // The connection now goes through another replica.
    federation.kill_coordinator(1);
    wait_for("the page by another replica", TIMEOUT, || Ok((get(port, "/", None)?.0 == 200).then_some(())))?;
    federation.start_coordinator(1)?;

    test_env.write("ray-ends", "")?;
    let status = shown.until_ended(TIMEOUT)?;
    ensure!(status.success(), "it ended with {status}: {}", shown.err());
    shown.says("default/rays has ended (Succeeded)", TIMEOUT)
}

fn spark(test_env: &TestEnvironment, federation: &Federation<'_>) -> anyhow::Result<()> {
    let program = "import os, time\nfrom pyspark.sql import SparkSession\nsession = SparkSession.builder.getOrCreate()\n\
                   print(session.sparkContext.parallelize(range(10), 2).sum())\n\
                   while not os.path.exists('spark-ends'):\n    time.sleep(0.2)\n";
    let main = test_env.write("waits.py", program)?;
    let spec = json!({"spark": {
        "main": main, "driver": {"cpu": 1, "memory": "1Gi"},
        "executors": {"name": "e", "count": 1, "cpu": 1, "memory": "1Gi"},
    }});
    federation.api.submit(&workload(test_env, "sparks", spec))?;
    federation.api.until("sparks", &["Running"], TIMEOUT)?;
    let wanted = free_port()?;
    let servers = federation.api.places().join(",");
    let arguments = ["--server", &servers, "dashboard", "sparks", "--port", &wanted.to_string()];
    let mut shown = test_env.start("dashboard", &arguments)?;
    ensure!(port(&mut shown)? == wanted, "it is at another port: {}", shown.out());
    shown.says("Spark's UI of default/sparks, attempt 1", TIMEOUT)?;
    let (code, answer) = get(wanted, "/api/v1/applications", None)?;
    ensure!(code == 200 && answer.contains("\"default/sparks\""), "{answer}");
    // Users end the command with Ctrl-C.
    shown.signal(Signal::INT);
    let status = shown.until_ended(TIMEOUT)?;
    ensure!(status.success(), "it ended with {status}: {}", shown.err());
    ensure!(TcpStream::connect(("127.0.0.1", wanted)).is_err(), "something still listens at its port");
    test_env.write("spark-ends", "")?;
    federation.api.until("sparks", &["Succeeded"], TIMEOUT).map(drop)
}

/// Reads the page's port from the command's output.
fn port(shown: &mut Program) -> anyhow::Result<u16> {
    let rest = shown.line("http://127.0.0.1:")?;
    rest.trim_end_matches('/').parse().with_context(|| rest.clone())
}
