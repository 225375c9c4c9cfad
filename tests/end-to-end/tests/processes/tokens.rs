//! Workload tokens, from the coordinators to a program. They are verified by a program that knows
//! only the standards and the published keys.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::api::{batch, text};
use super::environment::{TIMEOUT, TestEnvironment};
use super::federation::Federation;
use crate::TestResult;

const ISSUER: &str = "https://tidewater.example/federation";
const AUDIENCE: &str = "sts.amazonaws.com";

/// The workload's program: it copies its token and prints the path of the file.
const PROGRAM: &str = "import os; f, copy = os.environ['TIDEWATER_TOKEN_FILE'], os.environ['COPY']; \
                       open(copy, 'w').write(open(f).read()); open(copy + '.place', 'w').write(f)";

fn workload(test_env: &TestEnvironment, name: &str) -> Value {
    let copy = test_env.path(&format!("{name}.token")).display().to_string();
    let mut workload = batch(name, &["python3", "-c", PROGRAM], 1, &[("COPY", copy)]);
    workload["spec"]["tokens"] =
        json!([{"audience": AUDIENCE, "mountPath": "/var/run/secrets/aws", "expiration": "10m"}]);
    workload
}

/// A batch job reads its token. It can be verified with the keys of any replica, also after its
/// leader was killed, and whatever their order. A modified token can't. Without an issuer, a new
/// job with tokens is rejected, and a queued one waits with a reason.
pub fn signatures_verify_against_published_keys(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 3)?;
    federation.coordinator_arguments = ["--workload-issuer", ISSUER].map(str::to_owned).into();
    (1..=3).try_for_each(|id| federation.start_coordinator(id))?;
    federation.start_agent(0)?;
    federation.until_cluster("north", "Ready")?;

    let about = federation.api.get("/.well-known/openid-configuration")?;
    ensure!(about["issuer"] == ISSUER && about["jwks_uri"] == format!("{ISSUER}/openid/v1/jwks"), "{about}");
    let before = reads_its_token(test_env, &federation, "before")?;
    ensure!(before["sub"] == "tidewater:workload:default:before", "{before}");
    ensure!(before["exp"].as_u64() == before["iat"].as_u64().map(|at| at + 600), "{before}");
    let own = &before["tidewater.dev"];
    let attempt = federation.api.workload("before")?["metadata"]["uid"].as_str().map(|uid| format!("{uid}-1"));
    ensure!(own["attempt"].as_str() == attempt.as_deref() && own["cluster"] == "north", "{before}");
    ensure!(own["namespace"] == "default" && own["workload"] == "before" && own["pool"] == "default", "{before}");

    tampered(test_env)?;

    let leader = federation.api.leader()? as usize;
    federation.kill_coordinator(leader);
    federation.api.leader()?;
    let after = reads_its_token(test_env, &federation, "after")?;
    ensure!(after["jti"] != before["jti"], "{after}");
    // The first token can still be verified with the current keys.
    verify(test_env, &federation, "before")?;
    federation.start_coordinator(leader)?;

    told_without_their_text(test_env)?;
    waits_without_an_issuer(test_env, &mut federation)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Runs a workload to its end, and verifies the copy of its token. The original is deleted by then.
fn reads_its_token(test_env: &TestEnvironment, federation: &Federation<'_>, name: &str) -> anyhow::Result<Value> {
    federation.api.submit(&workload(test_env, name))?;
    federation.api.until(name, &["Succeeded"], TIMEOUT)?;
    let place = std::fs::read_to_string(test_env.path(&format!("{name}.token.place")))?;
    let file = Path::new(&place);
    ensure!(file.starts_with(federation.agent_dir(0)) && file.ends_with("tokens/1/token"), "it is elsewhere: {place}");
    ensure!(!file.exists(), "its token is left: {place}");
    verify(test_env, federation, name)
}

/// Verifies a token with the current keys of the coordinators, and returns its claims.
fn verify(test_env: &TestEnvironment, federation: &Federation<'_>, name: &str) -> anyhow::Result<Value> {
    let keys = federation.api.get("/openid/v1/jwks")?;
    ensure!(keys["keys"].as_array().is_some_and(|keys| keys.len() == 3), "one of each replica: {keys}");
    test_env.write("keys.json", &keys.to_string())?;
    let (claims, errors) = verified(test_env, &test_env.path(&format!("{name}.token")))?;
    claims.with_context(|| errors)
}

/// Runs the verifier. Returns its output and its errors.
fn verified(test_env: &TestEnvironment, token: &Path) -> anyhow::Result<(Option<Value>, String)> {
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/verify_token.py");
    let mut command = Command::new("python3");
    command.arg(program).arg(token).arg(test_env.path("keys.json")).args([ISSUER, AUDIENCE]);
    let ran = command.output().context("python3")?;
    Ok((serde_json::from_slice(&ran.stdout).ok(), String::from_utf8_lossy(&ran.stderr).into_owned()))
}

/// Tests the verifier itself: it rejects modified tokens.
fn tampered(test_env: &TestEnvironment) -> anyhow::Result<()> {
    let token = std::fs::read_to_string(test_env.path("before.token"))?;
    let parts: Vec<&str> = token.split('.').collect();
    let [header, claims, signature] = parts[..] else { anyhow::bail!("no token: {} bytes", token.len()) };
    let mut others = claims.to_owned();
    // A changed letter in the middle changes a claim.
    let at = others.len() / 2;
    others.replace_range(at..=at, if others.as_bytes()[at] == b'a' { "b" } else { "a" });
    let unsigned = format!("{header}.{claims}.{}", "A".repeat(signature.len()));
    for bad in [format!("{header}.{others}.{signature}"), unsigned] {
        test_env.write("bad.token", &bad)?;
        let (claims, errors) = verified(test_env, &test_env.path("bad.token"))?;
        ensure!(claims.is_none(), "it holds though it was tampered with: {errors}");
    }
    Ok(())
}

/// Checks that a coordinator has logged each token with one line, and that no log contains a token
/// itself.
fn told_without_their_text(test_env: &TestEnvironment) -> anyhow::Result<()> {
    let signature = |name: &str| -> anyhow::Result<String> {
        let token = std::fs::read_to_string(test_env.path(&format!("{name}.token")))?;
        Ok(token.rsplit('.').next().unwrap_or_default().to_owned())
    };
    let (before, after) = (signature("before")?, signature("after")?);
    let mut logged = 0;
    for entry in std::fs::read_dir(test_env.path("."))? {
        let path = entry?.path();
        let ending = path.extension().and_then(|e| e.to_str()).unwrap_or_default();
        if !matches!(ending, "out" | "err") {
            continue;
        }
        let text = std::fs::read_to_string(&path)?;
        ensure!(!text.contains(&before) && !text.contains(&after), "{} has a token", path.display());
        logged +=
            text.lines().filter(|line| line.contains("issued a workload token") && line.contains(AUDIENCE)).count();
    }
    ensure!(logged == 2, "{logged} tokens are told");
    Ok(())
}

fn waits_without_an_issuer(test_env: &TestEnvironment, federation: &mut Federation<'_>) -> anyhow::Result<()> {
    // The workload is accepted while there is an issuer, and held until there is none.
    let mut later = workload(test_env, "later");
    later["spec"]["dependsOn"] = json!([{"workload": "gate"}]);
    federation.api.submit(&later)?;
    (1..=3).try_for_each(|id| federation.coordinator(id)?.terminate().map(drop))?;
    federation.coordinator_arguments = vec![];
    (1..=3).try_for_each(|id| federation.start_coordinator(id))?;
    let servers = federation.api.places().join(",");
    let file = test_env.write("refused.yaml", &workload(test_env, "refused").to_string())?;
    let refused = test_env.run(&["--server", &servers, "submit", "-f", &file])?;
    ensure!(refused.code != Some(0), "{}", refused.out);
    refused.says(
        "spec.tokens: this coordinator issues no workload tokens: start the coordinators with --workload-issuer URL",
    )?;
    federation.api.submit(&batch("gate", &["true"], 1, &[]))?;
    federation.api.until("gate", &["Succeeded"], TIMEOUT)?;
    super::environment::wait_for("the reason why it waits", TIMEOUT, || {
        let waits = federation.api.workload("later")?;
        let errors = text(&waits["status"]["message"]);
        // If it was placed before the last coordinator changed its settings, the agent reports the
        // reason.
        let by_agent = errors.contains("issues no workload tokens");
        Ok((by_agent || errors.contains("no coordinator issues workload tokens (spec.tokens)")).then_some(()))
    })?;
    // Earlier tokens can still be verified.
    verify(test_env, federation, "after")?;
    federation.coordinator_arguments = ["--workload-issuer", ISSUER].map(str::to_owned).into();
    (1..=3).try_for_each(|id| {
        federation.coordinator(id)?.terminate()?;
        federation.start_coordinator(id)
    })?;
    federation.api.until("later", &["Succeeded"], TIMEOUT).map(drop)
}
