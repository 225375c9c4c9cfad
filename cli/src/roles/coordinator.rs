//! `tidewater coordinator`: a replica of the control plane.

use std::collections::BTreeMap;
use std::mem::ManuallyDrop;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use access::audit::AuditLog;
use access::config::Config;
use agent::listen;
use anyhow::Context;
use api::metrics::PoolMetrics;
use api::sign_in::Gate;
use coordinator::code::{Bucket, CodeSettings};
use coordinator::identity::renewal::RenewalIssuer;
use coordinator::identity::workload_tokens::IssuerUrl;
use coordinator::replica::StorageLimits;
use history::logs::{LogSettings, LogStore};
use protocol::identity::Identity;
use protocol::ids::ReplicaId;
use protocol::quic::{Address, Credentials};
use protocol::resources::{DataSize, Span};

use super::{Peer, by_id, runtime};
use crate::shutdown::ShutdownSignal;

/// Runs a replica of the control plane. A coordinator has one or three replicas.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The number of this replica, from 1; it stays the same when its disk is replaced [default:
    /// the one in its certificate]
    #[arg(long)]
    pub id: Option<u64>,
    /// The directory for the replicated log
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// The directory with ca.pem, cert.pem and key.pem (see `tidewater identity`)
    #[arg(long, value_name = "DIR")]
    pub identity: PathBuf,
    /// The address for connections of replicas and agents (QUIC)
    #[arg(long, value_name = "ADDRESS")]
    pub listen: SocketAddr,
    /// The address of the API and the web page. Without --access, whoever reaches it may do everything
    #[arg(long, value_name = "ADDRESS")]
    pub http: SocketAddr,
    /// Require sign-in, with the certificates, issuers and admins in this file (docs/tasks/access.md)
    #[arg(long, value_name = "FILE")]
    pub access: Option<PathBuf>,
    /// The same, but the file may be missing until it has been used once with this data directory
    #[arg(long, value_name = "FILE", conflicts_with = "access")]
    pub access_if_exists: Option<PathBuf>,
    /// Another address for /healthz, /readyz, /metrics and this replica's /warnings alone, without sign-in
    #[arg(long, value_name = "ADDRESS")]
    pub probes: Option<SocketAddr>,
    /// Serve the metrics of pools at --probes despite sign-in. Whoever reaches that address sees the names, quotas
    /// and usage of all pools
    #[arg(long, env = "TIDEWATER_PUBLIC_POOL_METRICS")]
    pub public_pool_metrics: bool,
    /// A host name under which browsers and programs reach the API, for example through a proxy;
    /// repeat it for each. IP addresses and names of private networks are always allowed
    #[arg(long = "allowed-host", value_name = "NAME")]
    pub allowed_hosts: Vec<String>,
    /// A replica of the coordinator; repeat it for each. The replica itself may be included, so
    /// that all can have the same arguments. Host names are resolved for every connection
    #[arg(long = "peer", value_name = "ID=HOST:PORT")]
    pub peers: Vec<Peer>,
    /// Issue tokens to workloads that request them (spec.tokens), with this issuer: the https URL
    /// at which verifiers reach the coordinators' API. It must be the same for all replicas
    /// [default: no tokens]
    #[arg(long, value_name = "URL")]
    pub workload_issuer: Option<IssuerUrl>,
    /// The maximum size of the specifications of all workloads on record; it must be the same for
    /// all replicas
    #[arg(long, value_name = "SIZE", default_value = "1Gi")]
    pub max_stored: DataSize,
    /// The maximum size for a single namespace
    #[arg(long, value_name = "SIZE", default_value = "512Mi")]
    pub max_stored_of_namespace: DataSize,
    /// Keep uploaded code in this bucket instead of the replicas' disks: s3://, gs:// or az://. The cloud's usual
    /// variables and its workload identity apply
    #[arg(long, value_name = "s3://BUCKET/PREFIX")]
    pub code_store: Option<Bucket>,
    /// The maximum size of all uploaded code
    #[arg(long, value_name = "SIZE", default_value = "4Gi")]
    pub max_code: DataSize,
    /// The maximum size of the code of a single namespace
    #[arg(long, value_name = "SIZE", default_value = "2Gi")]
    pub max_code_of_namespace: DataSize,
    /// How long code is kept after its last use. Workloads that have not ended always keep theirs
    #[arg(long, value_name = "TIME", default_value = "14d")]
    pub code_expiry: Span,
    /// Keep the logs of ended attempts in this bucket instead of the replicas' disks, with the same variables as
    /// --code-store
    #[arg(long, value_name = "s3://BUCKET/PREFIX")]
    pub log_store: Option<Bucket>,
    /// The maximum size of those logs; with 0Mi, none are kept
    #[arg(long, value_name = "SIZE", default_value = "1Gi")]
    pub max_logs: DataSize,
    /// How long those logs are kept
    #[arg(long, value_name = "TIME", default_value = "30d")]
    pub log_expiry: Span,
    /// The requests of pods in submitted manifests that have none. A LimitRange of their namespace
    /// takes precedence
    #[arg(long, value_name = "cpu=N,memory=SIZE", default_value_t)]
    pub default_requests: protocol::workload::DefaultRequests,
}

/// Runs the replica until it is stopped.
pub async fn run(args: Args) -> anyhow::Result<()> {
    anyhow::ensure!(args.id != Some(0), "--id 0: replicas are numbered from 1");
    let explicit_id = args.id.map(ReplicaId);
    let peers = by_id(args.peers)?;
    // Errors that need no certificate are reported first.
    if let Some(id) = explicit_id {
        peers_of(id, &peers)?;
    }
    let audit_dir = args.data_dir.join("audit");
    // A lost file must not open the API.
    let optional = args.access_if_exists.filter(|file| !matches!(file.try_exists(), Ok(false)) || audit_dir.exists());
    let access = args.access.or(optional).as_deref().map(Config::load).transpose().context("--access")?;
    let credentials = crate::dev::federation::credentials(&args.identity)?;
    let id = explicit_id.map_or_else(|| replica_of_certificate(&credentials, &args.identity), Ok)?;
    let mut ended = ShutdownSignal::new()?;
    let quic = listen::udp(args.listen).with_context(|| format!("--listen {}", args.listen))?;
    let http = listen::tcp(args.http).with_context(|| format!("--http {}", args.http))?;
    let probes = args.probes.map(|at| listen::tcp(at).with_context(|| format!("--probes {at}"))).transpose()?;
    let config = coordinator::run::Config {
        id,
        data_dir: args.data_dir,
        credentials,
        issuer: RenewalIssuer::load(&args.identity)?,
        quic,
        peers: peers_of(id, &peers)?,
        workload_issuer: args.workload_issuer,
        storage_limits: StorageLimits {
            all: bytes(args.max_stored),
            per_namespace: bytes(args.max_stored_of_namespace),
        },
        max_queued: access.as_ref().map(|access| access.limits.queued_workloads),
        code: CodeSettings {
            bucket: args.code_store,
            max_bytes: bytes(args.max_code),
            max_bytes_of_namespace: bytes(args.max_code_of_namespace),
            expiry: args.code_expiry,
        },
    };
    let gate = access.map(|access| Gate::new(access, || AuditLog::open(&audit_dir), args.http)).transpose()?;
    let running = coordinator::run::start(config).await?;
    let logs = LogSettings { bucket: args.log_store, max_bytes: bytes(args.max_logs), expiry: args.log_expiry };
    let logs = LogStore::open(logs, &running.installation.data_dir).context("--log-store")?;
    let (allowed_hosts, default_requests) = (args.allowed_hosts, args.default_requests);
    let listeners = api::Listeners { http, probes, allowed_hosts, default_requests, gate: gate.clone() };
    // A runtime can't be dropped within another, and this one is needed until the process ends.
    let api_runtime = ManuallyDrop::new(runtime::for_api().context("the threads of the API")?);
    let served = {
        let _entered = api_runtime.enter();
        let pool_metrics = if args.public_pool_metrics { PoolMetrics::Public } else { PoolMetrics::Private };
        api::serve_beside_with(&running, listeners, pool_metrics, logs)
    };
    let http = served.with_context(|| format!("--http {}", args.http))?;
    if gate.is_none() {
        print_error_line!("warning: sign-in is off, so whoever reaches {http} may do everything: see --access");
    }
    let scheme = if gate.as_ref().is_some_and(|gate| gate.tls().is_some()) { "https" } else { "http" };
    print_line!("ready: {scheme}://{http}");
    ended.wait().await;
    running.stop().await;
    gate.inspect(|gate| gate.flush());
    Ok(())
}

fn bytes(size: DataSize) -> u64 {
    size.0.saturating_mul(1024 * 1024)
}

/// Returns the other replicas.
fn peers_of(id: ReplicaId, all: &BTreeMap<ReplicaId, Address>) -> anyhow::Result<BTreeMap<ReplicaId, Address>> {
    let peers_of: BTreeMap<_, _> =
        all.iter().filter(|(other, _)| **other != id).map(|(i, a)| (*i, a.clone())).collect();
    let count = peers_of.len() + 1;
    anyhow::ensure!(
        matches!(count, 1 | 3),
        "replica {id} would be one of {count}: a coordinator has one or three replicas"
    );
    Ok(peers_of)
}

/// Returns the replica for which a certificate was issued.
pub fn replica_of_certificate(credentials: &Credentials, directory: &Path) -> anyhow::Result<ReplicaId> {
    match credentials.identity().with_context(|| format!("--identity {}", directory.display()))? {
        Identity::Replica(id) => Ok(id),
        other => anyhow::bail!(
            "--identity {}: its certificate is for {other}, which is not a replica; create one with `tidewater identity --replica ID`",
            directory.display()
        ),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn named(peers: &[&str]) -> BTreeMap<ReplicaId, Address> {
        by_id(peers.iter().map(|peer| peer.parse().unwrap()).collect()).unwrap()
    }

    #[test]
    fn peer_list_may_include_own_replica() {
        let all = named(&["1=a:1", "2=b:1", "3=c:1"]);
        for id in 1..=3 {
            let peers_of = peers_of(ReplicaId(id), &all).unwrap();
            assert_eq!((peers_of.len(), peers_of.contains_key(&ReplicaId(id))), (2, false));
        }
        assert!(peers_of(ReplicaId(1), &named(&[])).unwrap().is_empty());
        assert!(peers_of(ReplicaId(1), &named(&["1=a:1"])).unwrap().is_empty());
    }

    #[test]
    fn unsupported_replica_count_is_rejected() {
        let of = |id, peers: &[&str]| peers_of(ReplicaId(id), &named(peers)).unwrap_err().to_string();
        // Replica 2 is in the list, so this makes two replicas.
        assert!(of(2, &["2=b:1", "3=c:1"]).contains("one of 2: a coordinator has one or three"));
        assert!(of(4, &["1=a:1", "2=b:1", "3=c:1"]).contains("one of 4: a coordinator has one or three"));
    }

    #[test]
    fn replica_id_comes_from_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let ca = coordinator::identity::ca::Ca::open(dir.path()).unwrap();
        let of = |identity: &Identity| {
            replica_of_certificate(&Credentials::load(&ca.issue(identity).unwrap()).unwrap(), dir.path())
        };
        assert_eq!(of(&Identity::Replica(ReplicaId(3))).unwrap(), ReplicaId(3));
        let other = of(&Identity::Cluster("eu".parse().unwrap())).unwrap_err().to_string();
        assert!(other.contains("spiffe://tidewater/cluster/eu, which is not a replica"), "{other}");
    }
}
