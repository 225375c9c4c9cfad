//! The federation directory: the root keys in `ca` and `access`, and a record of what is installed where.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context;
use protocol::ids::ClusterName;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::kubectl::KubeArgs;

/// The environment variable that selects a directory.
pub const VARIABLE: &str = "TIDEWATER_FEDERATION";

/// A federation directory, which need not exist yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory {
    /// Its absolute path.
    pub path: PathBuf,
}

impl Directory {
    /// Returns the given directory, or else the selected one, or else the default.
    pub fn locate(given: Option<&Path>) -> anyhow::Result<Self> {
        let config = || variable("XDG_CONFIG_HOME").or_else(|| Some(std::env::home_dir()?.join(".config")));
        let path = given
            .map(Path::to_owned)
            .or_else(|| variable(VARIABLE))
            .or_else(|| Some(config()?.join("tidewater/federation")))
            .with_context(|| format!("there is no home directory: set {VARIABLE}"))?;
        Ok(Self { path: std::path::absolute(path)? })
    }

    /// Returns true if the environment selects a directory.
    pub fn is_selected() -> bool {
        variable(VARIABLE).is_some()
    }

    /// Returns the path of the first admin's credentials.
    pub fn admin_kubeconfig(&self) -> PathBuf {
        self.path.join("access/admin.kubeconfig")
    }

    /// Returns the path of the record.
    pub fn record_file(&self) -> PathBuf {
        self.path.join("federation.json")
    }

    /// Reads the record, which is empty before the first installation.
    pub fn record(&self) -> anyhow::Result<Record> {
        let file = self.record_file();
        match std::fs::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .with_context(|| format!("{} is damaged; restore it from your copy", file.display())),
            Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(Record::default()),
            Err(cause) => Err(cause).with_context(|| format!("can't read {}", file.display())),
        }
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// The roles of each cluster. Intentions are recorded before they are carried out, so that a repeated command can
/// finish an interrupted one.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    /// Where the coordinators or their disks are.
    pub coordinators: Option<Site>,
    /// The version that last brought them up; `None` until they have been ready once.
    pub version: Option<String>,
    /// They existed before the first `install`, so they may have work even without a `version`.
    pub adopted: bool,
    /// The chart values that name their image, which agents inherit.
    pub image: Value,
    /// Their addresses for other clusters; empty if their load balancers tell.
    pub addresses: Vec<String>,
    /// The way to their API.
    pub api: ApiRoute,
    /// A digest of the sign-in Secret as last written, which reveals changes made by others.
    pub access_digest: Option<String>,
    /// Their running pods reject the new certificates, so a rolling update would stall.
    pub restart_together: bool,
    /// The member clusters.
    pub clusters: BTreeMap<ClusterName, Member>,
    /// Removed clusters that the next `join` admits again.
    pub readmit: BTreeSet<ClusterName>,
    /// The UIDs of the Kubernetes clusters in which a run of Helm has begun and not succeeded.
    pub applying: BTreeSet<String>,
    /// The values of uninstalled releases, by the UID of their Kubernetes cluster.
    pub saved_values: BTreeMap<String, Value>,
}

/// The way from this machine to the API.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ApiRoute {
    /// HTTPS through `kubectl port-forward`.
    #[default]
    Tunnel,
    /// HTTP through it, for an adopted installation without sign-in.
    PlainTunnel,
    /// The URL in the admin's kubeconfig, because the API has a certificate from another CA.
    Url,
}

/// A namespace of a Kubernetes cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Site {
    /// How this machine reaches the cluster.
    #[serde(flatten)]
    pub kube: KubeArgs,
    /// The namespace of the release.
    pub namespace: String,
    /// The UID of `kube-system`, which identifies the cluster whatever its contexts are called.
    pub uid: String,
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "context {:?}", self.kube.context.as_deref().unwrap_or_default())
    }
}

/// A member cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Where its agent runs.
    #[serde(flatten)]
    pub site: Site,
    /// The addresses at which it reaches the coordinators, if they are not the usual ones.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// Its image does not follow that of the coordinators.
    #[serde(default)]
    pub own_image: bool,
}
