//! `tidewater join`: installs, reconfigures or upgrades the agent and the node role of a member cluster.

use std::path::PathBuf;
use std::time::Duration;

use agent::run::CoordinatorUrl;
use anyhow::Context;
use protocol::api::ClusterStatus;
use protocol::identity::Identity;
use protocol::ids::{ClusterName, Region};
use protocol::quic::Address;
use serde_json::{Value, json};

use super::cloud::{self, NodeRole};
use super::fleet::{self, Price};
use super::keys::{self, Renewal};
use super::options::{ChartOptions, Selection};
use super::session::{DefaultCluster, Session, decide};
use super::target::AGENT_SECRET;
use super::values::{self, image_of, merged};
use super::{Json, VERSION, addresses, adopt, helm, membership, rollout};
use crate::args::Global;
use crate::dev::fleet::Fleet;
use crate::federation::Member;
use crate::render::Out;

/// Arguments of `tidewater join`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tidewater join --context west --region us
  tidewater join --context arn:aws:eks:eu-west-1:111122223333:cluster/gpu --name eu-1 --region eu
  tidewater join --context west --price H100=2.50     change a price
This runs your helm and kubectl, and ends when the cluster is connected. It is safe to repeat, keeps earlier settings, \
and upgrades to this program's version. The default namespace is `tidewater`.")]
pub struct Args {
    #[command(flatten)]
    selection: Selection,
    /// The cluster's name in the federation [default: as before, or that of the context]
    #[arg(long)]
    name: Option<ClusterName>,
    /// The cluster's region; a new member needs this or --fleet
    #[arg(long, value_name = "NAME")]
    region: Option<Region>,
    /// The price of a GPU-hour, such as H100=2.50; may be repeated
    #[arg(long = "price", value_name = "MODEL=PRICE")]
    prices: Vec<Price>,
    /// A fleet file that describes the cluster
    #[arg(long, value_name = "FILE")]
    fleet: Option<PathBuf>,
    /// How the pods that measure GPUs get NVIDIA's library [default: as before, or detected]
    #[arg(long, value_name = "FLAVOR")]
    node_role: Option<NodeRole>,
    /// Where this cluster reaches a coordinator by UDP; repeat it for each [default: as before, or as other clusters]
    #[arg(long = "address", value_name = "HOST:PORT")]
    addresses: Vec<Address>,
    /// The https URL of the API, to which the agent connects with WebSockets while UDP does not get through
    #[arg(long)]
    url: Option<CoordinatorUrl>,
    /// Replace the agent's key, after `tidewater revoke`
    #[arg(long)]
    new_key: bool,
    /// Declare that the removed cluster which had this name is gone for good, and take its name
    #[arg(long)]
    replace_lost: bool,
    #[command(flatten)]
    chart: ChartOptions,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let mut session = Session::open(&args.selection, DefaultCluster::Current, global, out).await?;
    keys::check_federation(&session.directory, &session.target)?;
    session.require_coordinators()?;
    if !session.is_home() && session.target.object("StatefulSet", "coordinator").is_some() {
        refuse!(
            "{} has a second set of this federation's coordinators, which could run jobs twice: if they are the ones \
             that were replaced, remove them with `tidewater uninstall --force`",
            session.target.site
        );
    }
    let given = given(&session, &args).await?;
    let name = membership::name(&session, args.name.clone().or_else(|| given.text("agent.cluster").parse().ok()))?;
    let identity = Identity::Cluster(name.clone());
    let client = session.client(global)?;
    let status = membership::status(&client, &name).await?;
    // Admitting the name again also admits the lost cluster, should it return with a valid key.
    let replaces =
        args.replace_lost && status.is_none() && membership::revoked_at(&session, &client, &identity).await?.is_some();
    if membership::is_taken(&session, &name, status.as_ref()) && !replaces {
        refuse!(
            "another Kubernetes cluster has joined as {name}, and two with one name could run jobs twice: choose \
             another with --name. If that cluster is gone for good, run `tidewater cluster remove {name} \
             --lost-for-good` and `tidewater revoke --cluster {name}`, and then add --replace-lost --new-key"
        );
    }
    if !args.new_key {
        keys::check_current(&session.directory, &identity, session.target.secret(AGENT_SECRET).as_ref())?;
        membership::check_not_revoked(&session, &client, &identity).await?;
    }
    let replicas = client.releases().await?.replicas.len();
    let (mut values, member) = choose_values(&session, &args, &given, &name, replicas).await?;
    let manifest = session.plan(&mut values, &given, &args.chart).await?;
    fleet::check(&helm::parse(&manifest)?)?;
    if args.selection.dry_run {
        return out.print(&manifest);
    }

    out.note(&format!("Joining {} as {name}, with Tidewater {VERSION}", member.site));
    let renewal = match &status {
        _ if args.new_key => Renewal::NewKey,
        Some(status) if status.phase != "Lost" && status.certificate_warning.is_none() => Renewal::ByHolder,
        _ => Renewal::IfOld,
    };
    let files = keys::provide(&session.directory, &identity, renewal)?;
    if status.is_none() && (args.replace_lost || session.record.readmit.contains(&name)) {
        match client.uncordon(&name).await {
            Err(error) if error.code() != Some(404) => return Err(error.into()),
            _ => {}
        }
    }
    session.record.readmit.remove(&name);
    session.record.clusters.insert(name.clone(), member);
    session.save()?;
    session.target.create_namespace().await?;
    session.target.write_secret(AGENT_SECRET, &files).await?;
    keys::restart_on_change(&mut values, "agent", &[files]);
    session.apply(&values).await?;
    if session.is_home() {
        rollout::wait(&session, "coordinator", args.chart.wait()).await?;
    }
    rollout::wait(&session, "agent", args.chart.wait()).await?;
    report(&name, &membership::wait(&session, &client, &name, args.chart.wait()).await?, out)
}

/// Returns the values that the options ask for.
async fn given(session: &Session<'_>, args: &Args) -> anyhow::Result<Value> {
    let mut given = session.given(&args.chart).await?;
    if let Some(file) = &args.fleet {
        Fleet::load(Some(file))?;
        values::set(&mut given, "agent.fleet", access::read(file)?);
    }
    if let Some(region) = &args.region {
        values::set(&mut given, "agent.region", region.as_str());
    }
    for Price { model, amount } in &args.prices {
        values::set(&mut given, "agent.prices", json!({model.to_string(): amount}));
    }
    fleet::parse_prices(&mut given);
    if let Some(role) = args.node_role {
        values::set(&mut given, "node", role.values());
    }
    if let Some(url) = &args.url {
        values::set(&mut given, "agent.coordinatorUrl", url.to_string());
    }
    if !args.addresses.is_empty() {
        values::set(&mut given, "agent.coordinators", Value::from_iter(args.addresses.iter().map(Address::to_string)));
    }
    Ok(given)
}

async fn choose_values(
    session: &Session<'_>,
    args: &Args,
    given: &Value,
    name: &ClusterName,
    replicas: usize,
) -> anyhow::Result<(Value, Member)> {
    let mut base = session.base(&adopt::member(&session.target, &session.earlier)?, &args.chart).await?;
    if !given.text("agent.fleet").is_empty() {
        fleet::use_file(&mut base, given.text("agent.fleet"));
    }
    let has_own_image = match session.member() {
        Some((_, member)) => member.own_image,
        None => base.at("image.repository").as_str().is_some_and(|own| session.record.image["repository"] != own),
    };
    if !has_own_image && !session.is_home() {
        values::set(&mut base, "image", session.record.image.clone());
    }
    let before = session.effective(&base);
    let mut values = merged(&[&base, given]);
    let image = image_of(&session.effective(&values));
    if session.is_home() && image != image_of(&before) {
        refuse!("in this cluster the agent shares the coordinators' image: change it with `tidewater install --image`");
    }
    decide(&mut values, given, "agent.enabled", true.into(), "use `tidewater uninstall`")?;
    decide(&mut values, given, "agent.cluster", name.as_str().into(), "use --name")?;
    let guarded = ["coordinator.enabled", "coordinator.replicas", "coordinator.signIn.required"];
    for path in if session.is_home() { &guarded[..] } else { &guarded[..1] } {
        decide(&mut values, given, path, before.at(path).clone(), "use `tidewater install`")?;
    }
    if values.text("agent.region").is_empty() && values.text("agent.fleet").is_empty() {
        refuse!("a new cluster needs a region: add --region NAME, or --fleet FILE");
    }
    fleet::fold(&mut values, name)?;
    if values.at("node.enabled").is_null() {
        // A preset's `default` is only a guess about the nodes.
        let source = if values.at("node.flavor") == "default" { given } else { &values };
        let role = cloud::node_role(&session.target, source.text("node.flavor")).await?;
        session.out.note(&format!("Using the node role `{}` (see --node-role)", cloud::name(&role)));
        values::set(&mut values, "node", role.values());
        if values.at("node.nodeSelector").is_null()
            && let Some(selector) = cloud::driver_client_selector(&session.target).await?
        {
            values::set(&mut values, "node.nodeSelector", selector);
        }
    }
    values::set(&mut values, "node.ca", access::read(&session.directory.path.join("ca/ca.pem"))?);

    let own = own_addresses(session, &values, given).await;
    let addresses = match own.is_empty() && !session.is_home() {
        true => match usual_addresses(session, args.chart.wait()).await {
            Err(_) if !values.text("agent.coordinatorUrl").is_empty() => {
                session.out.note("The coordinators have no addresses for UDP, so the agent uses only WebSockets");
                values::set(&mut values, "coordinator.replicas", replicas);
                Vec::new()
            }
            usual => usual?,
        },
        false => own.clone(),
    };
    addresses::check(&addresses, replicas)?;
    values::set(&mut values, "agent.coordinators", addresses);
    Ok((values, Member { site: session.target.site.clone(), addresses: own, own_image: image != session.record.image }))
}

/// Returns the given, recorded or adopted addresses. The usual ones are left out, so that they stay up to date.
async fn own_addresses(session: &Session<'_>, values: &Value, given: &Value) -> Vec<String> {
    let own = match session.member() {
        Some((_, member)) if given.at("agent.coordinators").is_null() => return member.addresses.clone(),
        _ => values.texts("agent.coordinators"),
    };
    let is_usual = !own.is_empty() && usual_addresses(session, Duration::ZERO).await.is_ok_and(|usual| usual == own);
    if is_usual { Vec::new() } else { own }
}

async fn usual_addresses(session: &Session<'_>, limit: Duration) -> anyhow::Result<Vec<String>> {
    if !session.record.addresses.is_empty() {
        return Ok(session.record.addresses.clone());
    }
    let home = session.record.coordinators.as_ref().context("no coordinators are installed")?;
    addresses::of_load_balancers(home, limit, session.out).await
}

fn report(name: &ClusterName, status: &ClusterStatus, out: &Out) -> anyhow::Result<()> {
    for warning in status.gpu_warnings.iter().chain(&status.policy_warning) {
        out.warn(warning);
    }
    let ClusterStatus { phase, region, nodes, .. } = status;
    let plural = if *nodes == 1 { "" } else { "s" };
    out.print(&format!("cluster/{name} is connected: {phase}, region {region}, {nodes} node{plural}\n"))
}
