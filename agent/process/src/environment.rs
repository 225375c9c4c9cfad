//! The environment variables of an attempt's processes: a few of the agent's own, the workload's,
//! and Tidewater's. Workloads get nothing else of the agent's environment.

use std::collections::BTreeMap;

use agent_runtime::guard::plan::{MARK, MEMBER};
use agent_runtime::guard::record::GuardRecord;
use agent_runtime::guard::user;
use agent_runtime::members::Member;
use agent_runtime::task;
use code_archive::DIRECTORY_VARIABLE;
use protocol::control::LaunchOrder;
use protocol::workload::GRACE_VARIABLE;

use super::tokens::TokenFiles;
use super::{JobUsers, ProcessConfig};

/// The agent's variables that programs need: paths, the user, the locale and the network proxies.
const INHERITED: &[&str] = &[
    "PATH",
    "HOME",
    "USER",
    "LOGNAME",
    "SHELL",
    "LANG",
    "LC_ALL",
    "LC_CTYPE",
    "TZ",
    "TMPDIR",
    "LD_LIBRARY_PATH",
    "JAVA_HOME",
    "JDK_JAVA_OPTIONS",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "REQUESTS_CA_BUNDLE",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
];

/// A member's share of its GPU, such as `0.25`. Not set if it has whole GPUs.
const SHARE: &str = "TIDEWATER_GPU_SHARE";

/// The environment that all processes of an attempt share.
#[derive(Debug, Clone)]
pub(super) struct BaseEnvironment {
    inherited: BTreeMap<String, String>,
    user: BTreeMap<String, String>,
    own: BTreeMap<String, String>,
}

impl BaseEnvironment {
    /// Creates the environment of an order.
    pub(super) fn of(order: &LaunchOrder, config: &ProcessConfig, record: &GuardRecord) -> Self {
        let mut inherited: BTreeMap<String, String> =
            INHERITED.iter().filter_map(|name| Some(((*name).to_owned(), std::env::var(name).ok()?))).collect();
        if config.users == JobUsers::Own {
            // The agent's own TMPDIR and HOME are closed to other users.
            inherited.remove("TMPDIR");
            let home = record.path("work").display().to_string();
            let own = [("HOME", home.as_str()), ("USER", user::NAME), ("LOGNAME", user::NAME), ("SHELL", "/bin/sh")];
            inherited.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
        let pool = order.spec.pool.as_ref().map_or("default", |pool| pool.name().as_str());
        let own = [
            (MARK, order.attempt.to_string()),
            ("TIDEWATER_WORKLOAD", order.key.to_string()),
            ("TIDEWATER_CLUSTER", config.cluster.to_string()),
            ("TIDEWATER_POOL", pool.to_owned()),
            (GRACE_VARIABLE, (order.spec.longest_grace_period().0 / 1000).to_string()),
            // Logs are followed while the program runs.
            ("PYTHONUNBUFFERED", "1".to_owned()),
        ];
        Self {
            inherited,
            user: order.spec.env.clone(),
            own: own
                .into_iter()
                .chain(task::variables(order))
                .chain(
                    order
                        .spec
                        .code
                        .as_ref()
                        .map(|_| (DIRECTORY_VARIABLE, super::code::directory(record).display().to_string())),
                )
                .map(|(name, value)| (name.to_owned(), value))
                .chain(TokenFiles::of(record).variables(order))
                .collect(),
        }
    }

    /// Returns the `PATH` that the workload sees.
    pub(super) fn path(&self) -> String {
        let set = self.user.get("PATH").or_else(|| self.inherited.get("PATH"));
        set.cloned().unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".to_owned())
    }

    /// Returns the shared variables and `more`, which has precedence over the workload's own: a
    /// workload can't override its rank.
    pub(super) fn with<const N: usize>(&self, more: [(&str, String); N]) -> BTreeMap<String, String> {
        let mut env = self.inherited.clone();
        env.extend(self.user.clone());
        env.extend(self.own.clone());
        env.extend(more.into_iter().map(|(name, value)| (name.to_owned(), value)));
        env
    }

    /// Returns the variables for one member of the gang.
    pub(super) fn of_member<const N: usize>(
        &self,
        member: &Member,
        more: [(&str, String); N],
    ) -> BTreeMap<String, String> {
        let mut env = self.with(more);
        // The share is not enforced. The program gets the variable so that it can limit itself.
        env.remove(SHARE);
        if let Some(share) = member.share() {
            env.insert(SHARE.to_owned(), share);
        }
        for (name, value) in [
            ("TIDEWATER_GROUP", member.group.to_string()),
            ("TIDEWATER_NODE", member.node.to_string()),
            (MEMBER, member.name()),
        ]
        .into_iter()
        .chain(of_devices(member.visible_devices()))
        {
            env.insert(name.to_owned(), value);
        }
        env
    }
}

/// Returns the variables that assign devices to a process.
pub(super) fn of_devices(visible: String) -> [(&'static str, String); 2] {
    // For programs that start containers. `void` means no devices.
    let containers = if visible.is_empty() { "void".to_owned() } else { visible.clone() };
    // Set even if it is empty: a member without GPUs must not see any.
    [("CUDA_VISIBLE_DEVICES", visible), ("NVIDIA_VISIBLE_DEVICES", containers)]
}
