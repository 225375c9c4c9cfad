//! Keeps names and Kubernetes clusters one to one, and asks the coordinators about a member.

use std::time::{Duration, Instant};

use anyhow::bail;
use protocol::api::ClusterStatus;
use protocol::identity::Identity;
use protocol::ids::{ClusterName, UnixMs};
use tidewater_client::{Client, ClientError};

use super::session::Session;
use super::target::AGENT_SECRET;
use super::{keys, rollout};

/// How long an agent may take to connect before its log is shown. It first waits out a Lease.
const USUAL_START: Duration = Duration::from_secs(45);
const FIRST_NODES: Duration = Duration::from_secs(10);

/// Returns the cluster's name: the one that it has, or else the wanted one, or else that of its context.
pub fn name(session: &Session<'_>, wanted: Option<ClusterName>) -> anyhow::Result<ClusterName> {
    let site = &session.target.site;
    let current = deployed_name(session).or_else(|| session.member().map(|(name, _)| name.clone()));
    match (current, wanted) {
        (Some(current), Some(wanted)) if current != wanted => refuse!(
            "{site} has already joined as {current}, and under a second name its GPUs would count twice. To rename \
             it, drain it and run `tidewater uninstall` first"
        ),
        (Some(name), _) | (None, Some(name)) => Ok(name),
        (None, None) => match site.kube.context.as_deref().unwrap_or_default().parse() {
            Ok(name) => Ok(name),
            Err(_) => refuse!("{site} can't serve as the cluster's name: choose one with --name, such as eu-west-1"),
        },
    }
}

fn deployed_name(session: &Session<'_>) -> Option<ClusterName> {
    match keys::holder(&session.target.secret(AGENT_SECRET)?)?.identity {
        Identity::Cluster(name) => Some(name),
        _ => None,
    }
}

/// Returns true if another Kubernetes cluster has this name. `status` is what the coordinators know of it.
pub fn is_taken(session: &Session<'_>, name: &ClusterName, status: Option<&ClusterStatus>) -> bool {
    match session.record.clusters.get(name) {
        Some(member) => member.site.uid != session.target.site.uid,
        None => status.is_some() && deployed_name(session).is_none(),
    }
}

/// Returns a member's status, or `None` if it has not joined or was removed.
pub async fn status(client: &Client, name: &ClusterName) -> Result<Option<ClusterStatus>, ClientError> {
    match client.cluster(name).await {
        Ok(cluster) => Ok(Some(cluster.status)),
        Err(error) if error.code() == Some(404) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Refuses a revoked key. A new certificate would make it valid again, and a routine run must not hand a new key to
/// a cluster that was locked out.
pub async fn check_not_revoked(session: &Session<'_>, client: &Client, identity: &Identity) -> anyhow::Result<()> {
    if let Some(time) = revoked_at(session, client, identity).await? {
        refuse!("this cluster's key was revoked at {time}: once it is safe again, add --new-key");
    }
    Ok(())
}

/// Returns when the current key of an identity was revoked, if it was.
pub async fn revoked_at(session: &Session<'_>, client: &Client, identity: &Identity) -> anyhow::Result<Option<String>> {
    let own = keys::holder(&keys::read(&session.directory, identity)?);
    let issued = own.or_else(|| keys::holder(&session.target.secret(AGENT_SECRET)?)).map(|holder| holder.issued);
    for revocation in client.revocations().await?.revocations {
        let revoked = UnixMs::from(humantime::parse_rfc3339(&revocation.revoked_at)?);
        if revocation.identity == identity.to_string() && issued.is_none_or(|issued| issued <= revoked) {
            return Ok(Some(revocation.revoked_at));
        }
    }
    Ok(None)
}

/// Waits until the coordinators get capacity from the agent that runs now, rather than from its predecessor.
pub async fn wait(
    session: &Session<'_>,
    client: &Client,
    name: &ClusterName,
    limit: Duration,
) -> anyhow::Result<ClusterStatus> {
    session.out.note("Waiting for the agent to connect");
    let log = async || rollout::log(&session.target.kubectl, &rollout::selector("agent"), "agent").await;
    let began = Instant::now();
    let mut connected = None;
    let mut has_warned = false;
    loop {
        let waited = began.elapsed();
        if let Some(status) = status(client, name).await?
            && status.agent_version.is_some()
            && !matches!(status.phase.as_str(), "Lost" | "Stale")
            && status.age_ms.is_some_and(|age| Duration::from_millis(age) < waited)
        {
            // An agent may connect before it has listed its nodes.
            if status.nodes > 0 || connected.get_or_insert_with(Instant::now).elapsed() >= FIRST_NODES {
                return Ok(status);
            }
        } else if waited >= limit {
            bail!(
                "the agent of {name} runs, but has not connected within {} s (--wait). Its log says:\n{}\nIt needs UDP \
                 to every coordinator, and keeps trying. `tidewater doctor` checks the usual causes",
                limit.as_secs(),
                log().await
            );
        }
        // The name of a new load balancer may take minutes to work, so this is no reason to give up.
        if connected.is_none() && waited >= USUAL_START && !std::mem::replace(&mut has_warned, true) {
            session.out.warn(&format!("the agent has not connected yet. Its log says:\n{}", log().await));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
