//! The host names of workloads, and the options with which OpenSSH reaches them.

use std::path::absolute;

use protocol::ids::{BadName, Namespace, WorkloadKey};
use protocol::workload::shell_line;

use crate::args::Global;
use crate::exit::Failure;

const DOMAIN: &str = ".tidewater";
/// Begins the names of the users who stand for workers.
const WORKER: &str = "worker";

/// Returns the host name of a workload, or the pattern for all.
pub(super) fn host(key: Option<&WorkloadKey>) -> String {
    key.map_or_else(|| format!("*{DOMAIN}"), |key| format!("{}.{}{DOMAIN}", key.name, key.namespace))
}

/// Returns the workload of a host name. A namespace has no dots, so it is the last of several labels.
pub(super) fn workload(host: &str, default: Namespace) -> Result<WorkloadKey, Failure> {
    let invalid = |error: BadName| Failure::input(format!("write NAME{DOMAIN} or NAME.NAMESPACE{DOMAIN}: {error}"));
    let labels = host.strip_suffix(DOMAIN).unwrap_or(host);
    let (name, namespace) = labels.rsplit_once('.').unwrap_or((labels, default.as_str()));
    Ok(WorkloadKey { namespace: namespace.parse().map_err(invalid)?, name: name.parse().map_err(invalid)? })
}

/// Returns the worker that an SSH user stands for.
pub(super) fn worker(user: &str) -> Option<u32> {
    user.strip_prefix(WORKER)?.parse().ok()
}

/// Returns the lines for a `Host` block.
pub(super) fn options(global: &Global, worker: Option<u32>) -> anyhow::Result<Vec<String>> {
    // OpenSSH expands `%` itself, and passes the result to a shell.
    let command = shell_line(&proxy_command(global)?).replace('%', "%%");
    anyhow::ensure!(
        !command.contains(char::is_control),
        Failure::input("a path or the server has a control character")
    );
    let mut options = vec![
        format!("ProxyCommand {command} --proxy '%h'"),
        // The server is a child process of ssh, with a new key each time. TLS identifies the coordinators.
        "StrictHostKeyChecking no".into(),
        "UserKnownHostsFile /dev/null".into(),
        "LogLevel ERROR".into(),
    ];
    options.extend(worker.map(|worker| format!("User {WORKER}{worker}")));
    Ok(options)
}

/// Returns this program with the settings of its connection. An editor has neither the shell's `PATH` nor its variables.
fn proxy_command(global: &Global) -> std::io::Result<Vec<String>> {
    const KUBECONFIG: &str = "TIDEWATER_KUBECONFIG";
    let mut words = vec![];
    if let Some(path) = std::env::var_os(KUBECONFIG).filter(|path| !path.is_empty()) {
        words.extend(["env".into(), format!("{KUBECONFIG}={}", absolute(path)?.display())]);
    }
    words.extend([std::env::current_exe()?.display().to_string(), "ssh".into()]);
    words.extend(global.server.iter().map(|server| format!("--server={server}")));
    words.extend(global.namespace.iter().map(|namespace| format!("--namespace={namespace}")));
    for (flag, path) in [("token-file", &global.token_file), ("ca-file", &global.ca_file)] {
        if let Some(path) = path {
            words.push(format!("--{flag}={}", absolute(path)?.display()));
        }
    }
    Ok(words)
}
