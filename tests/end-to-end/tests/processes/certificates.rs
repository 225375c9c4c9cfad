//! Identities depend only on certificates. A wrong one is rejected, and the process prints the
//! reason to stderr.

use std::time::Duration;

use anyhow::ensure;
use coordinator::identity::ca::{Ca, ExistingKey, LIFE_MS};
use protocol::identity::Identity;

use super::api::batch;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation, identity};
use crate::TestResult;

/// An agent with the certificate of `north` claims to be `south`.
pub fn other_cluster(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    let wrong = identity(test_env, "ca", ["--cluster", CLUSTERS[0]])?;
    federation.start_agent_as(1, &wrong)?;
    let status = federation.agent(1)?.until_ended(TIMEOUT)?;
    let errors = federation.agent(1)?.err();
    ensure!(status.code() == Some(1), "it ended with {status}: {errors}");
    ensure!(
        errors.contains("its certificate is for spiffe://tidewater/cluster/north"),
        "it does not say why: {errors}"
    );
    ensure!(federation.api.cluster_phase(CLUSTERS[1])?.is_empty(), "it became a member");
    ensure!(!errors.contains('\u{1b}'), "colour where no terminal is: {errors:?}");
    federation.kill_agent(1);
    // The real agent isn't affected.
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// A replica's certificate is from another CA. It and the others reject each other.
pub fn other_authority(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 3)?;
    // All three are needed to start a federation.
    (1..=3).try_for_each(|id| federation.start_coordinator(id))?;
    federation.api.leader()?;
    federation.kill_coordinator(3);
    let foreign = identity(test_env, "another-ca", ["--replica", "3"])?;
    federation.begin_coordinator_as(3, &foreign)?;
    federation.coordinator(3)?.says("certificate", TIMEOUT)?;
    // The two replicas with the same CA work. Their data doesn't reach the third.
    federation.api.submit(&batch("w", &["true"], 1, &[]))?;
    std::thread::sleep(Duration::from_secs(2));
    let (ready, text) = federation.api.readiness(2);
    ensure!(!ready, "it takes part: {text}");
    // With a certificate of the right CA it can join, so there was no other obstacle.
    federation.kill_coordinator(3);
    federation.start_coordinator(3)?;
    wait_for("the third replica", TIMEOUT, || Ok(federation.api.readiness(2).0.then_some(())))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// A replica gets another replica's certificate.
pub fn other_replica(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 3)?;
    let wrong = identity(test_env, "ca", ["--replica", "2"])?;
    federation.begin_coordinator_as(1, &wrong)?;
    let coordinator = federation.coordinator(1)?;
    let status = coordinator.until_ended(TIMEOUT)?;
    let errors = coordinator.err();
    ensure!(status.code() == Some(1), "it ended with {status}: {errors}");
    ensure!(errors.contains("replica/2") && errors.contains("replica 1"), "it does not say why: {errors}");
    Ok(TestResult::Passed)
}

/// The certificate of an agent is revoked while it is connected. With a new key it comes back, and its
/// workload has continued.
pub fn revoked(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    federation.api.submit(&batch("w", &["sleep", "600"], 1, &[]))?;
    federation.api.until("w", &["Running"], TIMEOUT)?;
    let server = federation.api.places().join(",");
    let revoke = |whose: [&str; 2]| test_env.run(&["--server", &server, "revoke", whose[0], whose[1]]);
    let only_replica = revoke(["--replica", "1"])?;
    ensure!(only_replica.err.contains("only 0 of 1 replicas would work"), "{only_replica:?}");
    revoke(["--cluster", CLUSTERS[0]])?.with_code(0)?;
    federation.agent(0)?.says("is revoked", TIMEOUT)?;

    federation.kill_agent(0);
    identity(test_env, "ca", ["--cluster", CLUSTERS[0], "--new-key"])?;
    federation.start_agent(0)?;
    // Only the agent can end it.
    federation.api.cancel("w")?;
    let ended = federation.api.until("w", &["Cancelled"], TIMEOUT)?;
    let attempts = ended["status"]["attempts"].as_array().map_or(0, Vec::len);
    ensure!(attempts == 1, "its workload was started {attempts} times");
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// One replica has renewed the certificate of `north`. Only its revocation needs a confirmation.
pub fn revoked_issuer(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::start(test_env)?;
    federation.kill_agent(0);
    let north = Identity::Cluster(CLUSTERS[0].parse()?);
    let due = Ca::open(&test_env.path("ca"))?.issue_for(&north, ExistingKey::Replace, LIFE_MS / 2)?;
    federation.start_agent_as(0, &due.display().to_string())?;
    let is_refused = |id: &u64| {
        let request = serde_json::json!({"identity": format!("spiffe://tidewater/replica/{id}")});
        federation.api.post("/revocations?dryRun=All", &request).is_err()
    };
    // Each replica sends a renewal when the agent connects, and a later one replaces an earlier one.
    std::thread::sleep(Duration::from_secs(5));
    let issuer = wait_for("the refusal for the issuer alone", TIMEOUT, || {
        let issuer = protocol::quic::Credentials::load(&due)?.holder()?.renewed_by();
        Ok(issuer.filter(|issuer| (1..=3).filter(is_refused).eq([issuer.0])))
    })?;
    let server = &federation.api.places()[issuer.0 as usize % 3];
    let revoke = ["--server", server, "revoke", "--replica", &issuer.to_string(), "--force"];
    test_env.run(&revoke[..5])?.says("it has renewed: north. ")?;
    test_env.run(&revoke[..3])?.prints("No certificate is revoked")?;
    test_env.run(&revoke)?.with_code(0)?.says("it has renewed: north. ")?;
    federation.agent(0)?.says("is revoked", TIMEOUT)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
