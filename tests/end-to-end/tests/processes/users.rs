//! Jobs that run as processes have users of their own, if their agent is root.

use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt;

use agent::runtime::process::JobUsers;
use anyhow::ensure;

use super::api::{batch, text};
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use crate::TestResult;

/// A job leaves a secret in its folder and its environment, and another one looks for it, and for the
/// agent's key.
pub fn separated(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    if JobUsers::possible() == JobUsers::Agent {
        return Ok(TestResult::Unsupported("only root can give jobs users of their own".into()));
    }
    // Jobs have to pass through the folder of the test.
    set_permissions(test_env.path(""), Permissions::from_mode(0o711))?;
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.own_users = true;
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    let hide = "umask 022; echo its-secret > secret; echo hidden in $PWD as $(id -u) $(id -un); exec sleep 600";
    federation.api.submit(&batch("victim", &["sh", "-c", hide], 1, &[("SECRET", "its-secret".to_owned())]))?;
    let running = federation.api.until("victim", &["Running"], TIMEOUT)?;
    let attempts = federation.agent_dir(0).join("attempts");
    // The thief knows the name of the folder.
    let folder = attempts.join(format!("{}-1", text(&running["metadata"]["uid"])));
    wait_for("the victim's secret", TIMEOUT, || Ok(folder.join("work/secret").exists().then_some(())))?;
    let key = test_env.path("ca/cluster-north/key.pem");
    let look = format!(
        "exec 2>/dev/null; id -u; echo own > file; cat file; cat {key} {folder}/work/secret {folder}/plan.json /proc/[0-9]*/environ | tr '\\0' '\\n' \
         | grep -c -e its-secret -e PRIVATE; ls {attempts} | wc -l",
        key = key.display(),
        folder = folder.display(),
        attempts = attempts.display()
    );
    federation.api.submit(&batch("thief", &["sh", "-c", &look], 1, &[]))?;
    federation.api.until("thief", &["Succeeded"], TIMEOUT)?;
    let log = |name: &str| federation.api.growing_log("default", name).map(|(_, log)| log);
    let thief = log("thief")?;
    let [user, "own", "0", "0"] = thief.lines().collect::<Vec<_>>()[..] else {
        anyhow::bail!("it found something: {thief}")
    };
    ensure!(user.parse::<u32>()? > 1_000_000, "it runs as user {user}");
    let clusters = federation.api.get("/apis/tidewater.dev/v1/clusters")?;
    ensure!(clusters["items"][0]["status"]["singleTenant"].is_null(), "{clusters:#}");
    federation.api.cancel("victim")?;
    federation.api.until("victim", &["Cancelled"], TIMEOUT)?;
    let victim = log("victim")?;
    ensure!(!victim.contains(user) && victim.contains("tidewater"), "both have one user: {victim}");
    federation.stop()?;
    Ok(TestResult::Passed)
}
