//! `tidewater uninstall`: removes Tidewater from one cluster. It never deletes jobs, and deletes data only on request.

use anyhow::Context;
use protocol::ids::ClusterName;
use protocol::kubernetes::{ATTEMPT, MANAGED_BY, MANAGER};
use serde_json::Value;
use tidewater_client::Client;

use super::options::Selection;
use super::session::{DefaultCluster, Session};
use super::target::{ACCESS_SECRET, AGENT_SECRET, REPLICA_SECRETS, Target};
use super::{Json, adopt, rollout, values};
use crate::args::Global;
use crate::kubectl::KubeArgs;
use crate::render::Out;

/// Arguments of `tidewater uninstall`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tidewater cluster drain west && tidewater uninstall --context west
  tidewater uninstall --context east                 last, the coordinators; their disks stay
  tidewater uninstall --context east --delete-data")]
#[command(mut_arg("context", |arg| arg.help("The kubeconfig context of the cluster")))]
pub struct Args {
    #[command(flatten)]
    selection: Selection,
    /// Remove only the agent and the node role
    #[arg(long)]
    keep_coordinators: bool,
    /// Also delete the coordinators' disks and keys, and the agent's records. This can't be undone
    #[arg(long, conflicts_with = "keep_coordinators")]
    delete_data: bool,
    /// Skip the checks for jobs and other clusters. The cluster stays a member, and its jobs run on unmanaged, except
    /// that those with failover end
    #[arg(long)]
    force: bool,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    if args.selection.kube == KubeArgs::default() {
        refuse!("name the cluster to uninstall with --context");
    }
    let mut session = Session::open(&args.selection, DefaultCluster::Current, global, out).await?;
    let site = session.target.site.clone();
    let roles = [session.target.object("StatefulSet", "coordinator"), session.target.object("Deployment", "agent")];
    if roles.into_iter().flatten().any(|role| session.release.is_none() || !adopt::is_managed(role)) {
        refuse!("Tidewater in {site} is not in the Helm release `tidewater`: see docs/tasks/kustomize.md#uninstall");
    }
    let member = session.member().map(|(name, _)| name.clone());
    if session.release.is_none() && member.is_none() && !args.delete_data {
        return out.print(&format!("Tidewater is not installed in {site}.\n"));
    }
    let keeps_release = args.keep_coordinators && session.earlier.at("coordinator.enabled") == true;
    if keeps_release {
        session.require_coordinators()?;
    }
    let client = if args.force { None } else { check(&session, &args, member.as_ref(), global).await? };
    let what = if keeps_release { "the agent" } else { "Tidewater" };
    let data = match session.target.disks().join(", ") {
        _ if args.delete_data => " with all its data".to_owned(),
        disks if disks.is_empty() || keeps_release => String::new(),
        disks => format!(". The keys and the disks {disks} stay for `tidewater install`; --delete-data deletes them"),
    };
    if args.selection.dry_run {
        return out.print(&format!("This would remove {what} from {site}{data}.\n"));
    }

    if let Some((client, name)) = client.zip(member.as_ref()) {
        // The coordinators refuse this if they have placed a job since the check, and place none afterwards.
        match client.remove_cluster(name, Some("tidewater uninstall"), false).await {
            Err(error) if error.code() != Some(404) => return Err(error.into()),
            _ => session.record.readmit.insert(name.clone()),
        };
    }
    let mut values = without_agent(&session);
    if keeps_release {
        session.apply(&values).await?;
    } else if session.release.is_some() {
        values::take(&mut values, "coordinator.enabled");
        session.record.saved_values.insert(site.uid.clone(), values);
        session.save()?;
        session.helm.uninstall().await?;
    }
    if let Some(name) = member.filter(|name| session.record.readmit.contains(name)) {
        session.target.delete("secrets", &[AGENT_SECRET]).await?;
        session.record.clusters.remove(&name);
    }
    if args.delete_data {
        delete_data(&mut session).await?;
    }
    session.save()?;
    out.print(&format!("Removed {what} from {site}{data}.\n"))
}

/// Refuses to abandon jobs or clusters. Returns a client if the coordinators have to be told.
async fn check(
    session: &Session<'_>,
    args: &Args,
    member: Option<&ClusterName>,
    global: &Global,
) -> anyhow::Result<Option<Client>> {
    let Session { directory, record, target, .. } = session;
    let site = &target.site;
    let has_unknown_agent = member.is_none() && target.secret(AGENT_SECRET).is_some();
    if has_unknown_agent || target.has_coordinators() && !session.is_home() {
        refuse!("{directory} has no record of what is in {site}: check --context and --dir, or add --force");
    }
    let selector = format!("--selector={ATTEMPT}");
    let live = "--field-selector=status.phase!=Succeeded,status.phase!=Failed";
    let pods = target.cluster.run(&["get", "pods", "--all-namespaces", &selector, live, "--output=name"]).await?;
    let busy = format!(
        "jobs are running in {site}: move them with `tidewater cluster drain {}`, or cancel them. With --force, they \
         run on unmanaged",
        member.map_or("NAME", ClusterName::as_str)
    );
    if !pods.trim().is_empty() {
        refuse!("{busy}");
    }
    let is_installed = session.release.as_ref().is_some_and(|release| release.last.status != "uninstalling");
    if session.is_home() && !args.keep_coordinators {
        check_hub(target).await?;
    }
    // Without coordinators to ask, the record tells who still depends on their data.
    if session.is_home()
        && !is_installed
        && args.delete_data
        && let Some((name, _)) = record.clusters.iter().find(|(_, other)| other.site.uid != site.uid)
    {
        refuse!("{name} was not uninstalled, and may run jobs that only these disks know of: if not, add --force");
    }
    // Only a first installation that never came up has nothing to ask about.
    let may_have_run = record.version.is_some() || record.adopted;
    if !may_have_run || !(if session.is_home() { is_installed } else { member.is_some() }) {
        return Ok(None);
    }
    let unknown = "can't ask the coordinators what is running (--force skips that)";
    let client = session.client(global).context(unknown)?;
    let clusters = client.clusters().await.context(unknown)?.items;
    let (own, others): (Vec<_>, Vec<_>) =
        clusters.iter().partition(|cluster| member.is_some_and(|name| cluster.metadata.name.as_str() == name.as_str()));
    if own.iter().any(|cluster| cluster.status.running > 0) {
        refuse!("{busy}");
    }
    if session.is_home() && !args.keep_coordinators && !others.is_empty() {
        let names: Vec<&str> = others.iter().map(|cluster| cluster.metadata.name.as_str()).collect();
        refuse!(
            "other clusters depend on the coordinators in {site}: uninstall {} first, or add --keep-coordinators",
            names.join(", ")
        );
    }
    Ok(Some(client))
}

/// Refuses to leave an APIService without its server.
async fn check_hub(target: &Target) -> anyhow::Result<()> {
    const NAME: &str = "v1.tidewater.dev";
    let api: Option<Value> = target.cluster.get("apiservice", NAME).await?;
    if api.is_some_and(|api| api.text("spec.service.namespace") == target.site.namespace) {
        refuse!(
            "{} is a hub, and could delete no namespace without the coordinators: first run `kubectl delete \
             apiservice {NAME}` there",
            target.site
        );
    }
    Ok(())
}

/// Returns the values with the member's roles off. Their settings stay for a later `join`.
fn without_agent(session: &Session<'_>) -> Value {
    let mut values = session.earlier.clone();
    for path in ["agent.enabled", "agent.cluster"] {
        values::take(&mut values, path);
    }
    if values.at("node.enabled") == true {
        values::take(&mut values, "node.enabled");
    }
    if session.member().is_some_and(|(_, member)| member.addresses.is_empty()) {
        values::take(&mut values, "agent.coordinators");
    }
    values
}

/// Deletes objects one by one, because the namespace may also hold those of others.
async fn delete_data(session: &mut Session<'_>) -> anyhow::Result<()> {
    let target = &session.target;
    // An agent that is still stopping could write its records again.
    target.delete("pods", &[&rollout::selector("agent")]).await?;
    target.delete("persistentvolumeclaims", &target.disks()).await?;
    target.delete("configmaps,leases", &[&format!("--selector={MANAGED_BY}={MANAGER}")]).await?;
    target.delete("secrets", &[&REPLICA_SECRETS[..], &[ACCESS_SECRET, AGENT_SECRET]].concat()).await?;
    session.record.saved_values.remove(&target.site.uid);
    if session.is_home() {
        // Without these identities, the CA may sign for new coordinators anywhere.
        for id in 1..=REPLICA_SECRETS.len() {
            let folder = session.directory.path.join(format!("ca/replica-{id}"));
            if folder.exists() {
                std::fs::remove_dir_all(&folder).with_context(|| format!("can't delete {}", folder.display()))?;
            }
        }
        session.record.coordinators = None;
        session.record.version = None;
        session.record.adopted = false;
    }
    Ok(())
}
