//! `tidewater identity`: creates certificates with the federation's own certificate authority.

use std::path::PathBuf;

use coordinator::identity::ca::{Ca, ExistingKey, LIFE_MS};
use protocol::identity::Identity;
use protocol::ids::{ClusterName, NodeName, ReplicaId};

use super::rotation::{Holders, Step, rotate};

/// Creates the certificate of a replica, an agent or a node, and the certificate authority if there
/// is none yet. Prints the directory of the certificate. It is valid for 90 days, and the coordinators
/// renew it while its holder runs.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("whose").required(true).multiple(false).args(["replica", "cluster", "rotate"]))]
pub struct Args {
    /// The directory of the certificate authority, which is created if it does not exist. Its
    /// ca.key can create new members: keep it secret
    #[arg(long, value_name = "DIR")]
    pub ca: PathBuf,
    /// Create a certificate for this coordinator replica
    #[arg(long, value_name = "ID")]
    pub replica: Option<u64>,
    /// Create a certificate for the agent of this cluster, or with --node for one of its nodes
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<ClusterName>,
    /// Create a certificate for this node of the cluster
    #[arg(long, value_name = "NAME", requires = "cluster", conflicts_with = "replica")]
    pub node: Option<NodeName>,
    /// Replace the key as well, because the earlier certificates are revoked (see `tidewater revoke`)
    #[arg(long)]
    pub new_key: bool,
    /// Replace the certificate authority, and update all identities in its directory
    /// (docs/tasks/upkeep.md)
    #[arg(long, value_name = "STEP", conflicts_with_all = ["node", "new_key"])]
    pub rotate: Option<Step>,
}

/// Runs the command.
pub async fn run(args: Args) -> anyhow::Result<()> {
    if let Some(step) = args.rotate {
        rotate(&args.ca, Holders::Machines, step)?;
        for folder in Ca::open(&args.ca)?.update_all()? {
            print_line!("{}", folder.display());
        }
        print_error_line!("{}", step.advice(Holders::Machines));
        return Ok(());
    }
    let identity = match (args.replica, args.cluster) {
        (Some(id), _) => {
            anyhow::ensure!(id > 0, "--replica 0: replicas are numbered from 1");
            Identity::Replica(ReplicaId(id))
        }
        (None, Some(cluster)) => match args.node {
            Some(node) => Identity::Node(cluster, node),
            None => Identity::Cluster(cluster),
        },
        (None, None) => anyhow::bail!("name an identity: --replica ID, --cluster NAME, or --cluster NAME --node NAME"),
    };
    let existing = if args.new_key { ExistingKey::Replace } else { ExistingKey::Keep };
    println!("{}", Ca::open(&args.ca)?.issue_for(&identity, existing, LIFE_MS)?.display());
    Ok(())
}
