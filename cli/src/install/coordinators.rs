//! `tidewater install`: installs, reconfigures or upgrades the coordinators.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use protocol::identity::Identity;
use protocol::ids::ReplicaId;
use protocol::quic::Address;
use serde_json::{Value, json};
use tidewater_client::Url;

use super::keys::{self, Renewal};
use super::options::{ChartOptions, Selection};
use super::session::{DefaultCluster, Session, decide};
use super::target::{ACCESS_SECRET, REPLICA_SECRETS};
use super::values::{self, image_of, merged};
use super::{Json, VERSION, addresses, adopt, rollout, sign_in, storage};
use crate::args::Global;
use crate::federation::{ApiRoute, VARIABLE};
use crate::render::Out;
use crate::roles::rotation;

/// Arguments of `tidewater install`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tidewater install --context east --image registry.example.org/tidewater
  tidewater install --set logLevel=debug     change a setting, in the cluster that has the coordinators
  tidewater install --context east --dir .   adopt an installation whose folders `ca` and `access` are here
This runs your helm and kubectl. It is safe to repeat, keeps earlier settings, and upgrades to this program's version. \
The default namespace is `tidewater`.")]
pub struct Args {
    #[command(flatten)]
    selection: Selection,
    /// The number of coordinators; it can grow but not shrink [default: as before, or 3]
    #[arg(long, value_name = "N", value_parser = PossibleValuesParser::new(["1", "3"]).try_map(|n| n.parse::<usize>()))]
    replicas: Option<usize>,
    /// The storage class of their disks [default: the cloud's or the cluster's]
    #[arg(long, value_name = "NAME")]
    storage_class: Option<String>,
    /// Where other clusters reach a coordinator by UDP; repeat it for each. In a new installation, ports from 30000
    /// to 32767 become node ports [default: as before, or load balancers]
    #[arg(long = "address", value_name = "HOST:PORT")]
    addresses: Vec<Address>,
    /// The https URL at which users reach the API, for its certificate and their kubeconfig
    #[arg(long)]
    url: Option<Url>,
    /// Declare that the earlier coordinators and their disks are gone for good, and start empty ones
    #[arg(long)]
    replace_lost: bool,
    #[command(flatten)]
    chart: ChartOptions,
}

/// The settings that the command is going to apply.
struct Plan {
    values: Value,
    manifest: String,
    replicas: usize,
    addresses: Vec<String>,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    if args.url.as_ref().is_some_and(|url| url.scheme() != "https") {
        refuse!("--url must begin with https://");
    }
    let mut session = Session::open(&args.selection, DefaultCluster::OfCoordinators, global, out).await?;
    keys::check_federation(&session.directory, &session.target)?;
    check_only_set(&session, &args)?;
    if args.replace_lost
        && let Some(home) = session.record.coordinators.as_ref().filter(|_| !session.is_home())
        && let Ok(client) = session.client(global)
        && client.releases().await.is_ok()
    {
        refuse!("the coordinators in {home} are not lost: to move them, make a backup and uninstall them first");
    }
    let mut plan = plan(&session, &args).await?;
    if args.selection.dry_run {
        return out.print(&plan.manifest);
    }

    let site = session.target.site.clone();
    out.note(&format!("Installing the coordinators of Tidewater {VERSION} in {site}, namespace {}", site.namespace));
    if !session.target.has_coordinators() {
        session.record.version = None;
    } else if !session.is_home() {
        session.record.adopted = true;
    }
    session.record.coordinators = Some(site.clone());
    session.record.addresses.clone_from(&plan.addresses);
    session.save()?;
    write_secrets(&mut session, &mut plan, args.url.as_ref()).await?;
    let effective = session.effective(&plan.values);
    if let Some(label) = super::cloud::readiness_gate_label(&effective) {
        session.target.cluster.run(&["label", "--overwrite", "namespace", &site.namespace, label]).await?;
    }
    session.apply(&plan.values).await?;
    rollout::wait(&session, "coordinator", args.chart.wait()).await?;
    session.record.version = Some(VERSION.into());
    session.record.image = image_of(&effective);
    session.record.restart_together = false;
    session.save()?;

    if effective.at("agent.enabled") == true {
        rollout::wait(&session, "agent", args.chart.wait()).await?;
    }
    let outside = effective.at("coordinator.outside");
    if plan.addresses.is_empty() && outside["enabled"] == true && outside["type"] == "LoadBalancer" {
        plan.addresses = addresses::of_load_balancers(&site, args.chart.wait(), out).await?;
    }
    report(&session, &plan.addresses, global).await
}

fn replica(index: usize) -> Identity {
    Identity::Replica(ReplicaId(index as u64 + 1))
}

/// Refuses a second set of coordinators with the same CA: agents would obey both.
fn check_only_set(session: &Session<'_>, args: &Args) -> anyhow::Result<()> {
    const IF_LOST: &str = "If they are gone for good, add --replace-lost, and then see docs/tasks/restore.md";
    let Session { directory, record, target, .. } = session;
    let site = &target.site;
    if !directory.path.join("ca/ca.pem").exists() && (target.has_coordinators() || record.version.is_some()) {
        refuse!(
            "there are coordinators or their disks already, but their CA is not in {directory}/ca: restore it, or \
             name its federation directory with --dir"
        );
    }
    let is_here = target.has_coordinators() || target.secret(REPLICA_SECRETS[0]).is_some();
    match &record.coordinators {
        _ if args.replace_lost => Ok(()),
        Some(home) if !session.is_home() => refuse!(
            "this federation's coordinators are in another Kubernetes cluster ({home}), and a second set could run \
             jobs twice. Add this cluster with `tidewater join`, or start another federation with --dir. {IF_LOST}"
        ),
        Some(_) if record.version.is_some() && target.disks().is_empty() => {
            refuse!("the coordinators' disks are missing in {site}, and new ones would know no workloads. {IF_LOST}")
        }
        None if !is_here && keys::folder(directory, &replica(0)).exists() => refuse!(
            "{directory}/ca has signed for coordinators that are not in {site}, and a second set could run jobs \
             twice: name their cluster with --context. {IF_LOST}"
        ),
        _ => Ok(()),
    }
}

async fn plan(session: &Session<'_>, args: &Args) -> anyhow::Result<Plan> {
    let target = &session.target;
    let mut given = session.given(&args.chart).await?;
    if let Some(class) = &args.storage_class {
        values::set(&mut given, "coordinator.storage.className", class.as_str());
    }
    let mut base = session.base(&adopt::coordinators(target, &session.earlier)?, &args.chart).await?;
    let before = session.effective(&base);
    let class = given.at("coordinator.storage.className");
    if !class.is_null() && class != before.at("coordinator.storage.className") {
        // A preset's provisioner would make the chart create the user's class.
        values::take(&mut base, "coordinator.storage.provisioner");
    }
    let replicas = count_replicas(session, args, &base, &given).await?;
    let addresses = choose_addresses(session, args, &mut base, &given);
    addresses::check(&addresses, replicas)?;

    let mut values = merged(&[&base, &given]);
    decide(&mut values, &given, "coordinator.enabled", true.into(), "use `tidewater uninstall`")?;
    decide(&mut values, &given, "coordinator.replicas", replicas.into(), "use --replicas")?;
    for path in ["agent.enabled", "agent.cluster"] {
        decide(&mut values, &given, path, before.at(path).clone(), "use `tidewater join`")?;
    }
    let signs_in = sign_in::is_on(session) || args.url.is_some() || values.at("coordinator.signIn.required") == true;
    decide(&mut values, &given, "coordinator.signIn.required", signs_in.into(), "sign-in can't be turned off")?;
    sign_in::check_files(&session.directory)?;
    if !args.chart.discard_changes {
        sign_in::check_unchanged(session)?;
    }
    for (index, secret) in REPLICA_SECRETS[..replicas].iter().enumerate() {
        keys::check_current(&session.directory, &replica(index), target.secret(secret).as_ref())?;
    }
    let after = session.effective(&values);
    storage::check(target, after.at("coordinator.storage"), before.at("coordinator.storage"), replicas).await?;
    let manifest = session.plan(&mut values, &given, &args.chart).await?;
    Ok(Plan { values, manifest, replicas, addresses })
}

async fn count_replicas(session: &Session<'_>, args: &Args, base: &Value, given: &Value) -> anyhow::Result<usize> {
    let count = |values: &Value| values.at("coordinator.replicas").as_u64().map(|count| if count == 1 { 1 } else { 3 });
    let target = &session.target;
    if !target.has_coordinators() {
        return Ok(args.replicas.or(count(given)).or(count(base)).unwrap_or(3));
    }
    let installed = count(base).unwrap_or(if target.disks() == ["data-coordinator-1"] { 1 } else { 3 });
    let wanted = args.replicas.unwrap_or(installed);
    // The StatefulSet is ahead of the values if a growth was interrupted.
    let set = target.object("StatefulSet", "coordinator");
    let has_three = installed == 3 || set.is_some_and(|set| set.at("spec.replicas") == 3);
    if wanted == 1
        && has_three
        && !target.kubectl.get("pod", "coordinator-1").await?.is_some_and(|pod| rollout::is_single(&pod))
    {
        refuse!(
            "three coordinators can't become one, because a single replica may lack accepted work: use --replicas 3, \
             or see docs/tasks/upkeep.md"
        );
    }
    Ok(wanted)
}

/// Returns the addresses that replace those of load balancers, and opens node ports for new ones.
fn choose_addresses(session: &Session<'_>, args: &Args, base: &mut Value, given: &Value) -> Vec<String> {
    let kind = "coordinator.outside.type";
    if args.addresses.is_empty() {
        let gets_balancers = given.at(kind) == "LoadBalancer" && session.effective(base).at(kind) != "LoadBalancer";
        return if session.is_home() && !gets_balancers { session.record.addresses.clone() } else { Vec::new() };
    }
    let addresses: Vec<String> = args.addresses.iter().map(Address::to_string).collect();
    let node_port = |address: &String| {
        let port: u16 = address.rsplit(':').next()?.parse().ok()?;
        (30_000..=32_767).contains(&port).then(|| json!({"nodePort": port}))
    };
    let has_others = session.record.clusters.values().any(|member| member.site.uid != session.target.site.uid);
    let may_have_members = has_others || session.record.adopted || !session.is_home();
    if let Some(ports) = addresses.iter().map(node_port).collect::<Option<Vec<_>>>()
        && !addresses::keeps_load_balancers(&addresses::services(&session.target.objects), may_have_members)
    {
        values::set(base, "coordinator.outside", json!({"enabled": true, "type": "NodePort", "perReplica": ports}));
    }
    addresses
}

async fn write_secrets(session: &mut Session<'_>, plan: &mut Plan, url: Option<&Url>) -> anyhow::Result<()> {
    keys::create_ca(&session.directory)?;
    session.target.create_namespace().await?;
    let mut secrets = Vec::new();
    for (index, name) in REPLICA_SECRETS[..plan.replicas].iter().enumerate() {
        let deployed = session.target.secret(name);
        let renewal = if deployed.is_some() { Renewal::ByHolder } else { Renewal::IfOld };
        let files = keys::provide(&session.directory, &replica(index), renewal)?;
        if let Some(deployed) = deployed.filter(|deployed| *deployed != files) {
            let folder = keys::folder(&session.directory, &replica(index));
            let fits =
                rotation::can_connect(&folder, keys::file(&deployed, "ca.pem"), keys::file(&deployed, "cert.pem"))?;
            session.record.restart_together |= !fits;
            session.save()?;
        }
        session.target.write_secret(name, &files).await?;
        secrets.push(files);
    }
    if plan.values.at("coordinator.signIn.required") == true {
        // After an interruption, a renewal in the directory must not look like a change in the cluster.
        if let Some(deployed) = session.target.secret(ACCESS_SECRET) {
            session.record.access_digest = Some(keys::digest(&[deployed]));
            session.save()?;
        }
        let (files, route) = sign_in::provide(&session.directory, url)?;
        session.target.write_secret(ACCESS_SECRET, &files).await?;
        session.record.access_digest = Some(keys::digest(std::slice::from_ref(&files)));
        session.record.api = route;
        // Coordinators reload these two by themselves.
        secrets.push(files.into_iter().filter(|(name, _)| name != "tls.crt" && name != "tls.key").collect());
    } else {
        session.out.warn("sign-in stays off, as it was: turn it on with --set coordinator.signIn.required=true");
        session.record.api = ApiRoute::PlainTunnel;
    }
    keys::restart_on_change(&mut plan.values, "coordinator", &secrets);
    session.save()
}

/// Checks that the admin can sign in, and prints the next steps.
async fn report(session: &Session<'_>, addresses: &[String], global: &Global) -> anyhow::Result<()> {
    let client = session.client(global)?;
    let directory = &session.directory;
    let at = if addresses.is_empty() {
        "but other clusters need --address to join".into()
    } else {
        format!("at {}", addresses.join(", "))
    };
    let mut lines = vec![
        format!("The coordinators are ready, {at}."),
        format!("The root keys are only in {directory}: keep a private copy of it."),
    ];
    if crate::server::default_directory(global).as_ref() != Some(directory) {
        let path = directory.to_string().replace('\'', r"'\''");
        lines.push("To use this federation in other commands, run:".into());
        lines.push(format!("  unset TIDEWATER_SERVER TIDEWATER_KUBECONFIG; export {VARIABLE}='{path}'"));
    }
    lines.push(match client.clusters().await?.items.len() {
        0 => "Next, add each cluster: tidewater join --context NAME --region REGION".into(),
        _ => {
            "If the version, the CA or the addresses have changed, run `tidewater join` again for each cluster.".into()
        }
    });
    if client.releases().await?.next_feature_level.is_some() {
        lines.push("When you are sure that you won't go back, run `tidewater upgrade finish`.".into());
    }
    session.out.print(&(lines.join("\n") + "\n"))
}
