//! The namespaces of a node: the connection of its network with this machine, and its mounts.

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::{Link, NodeError};
use crate::process::ProcessRecord;

/// The time that a program may take to enter its namespaces.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Connects the network namespace of this process with this machine: a pair of links with an
/// address at each end, a route to the node's pods, and a route for their outgoing traffic. All of
/// it ends with the namespace. A wider route then rejects the traffic of clients that outlive the
/// node, which would otherwise leave the machine, until [`release_range`].
pub(crate) async fn open_network(holder: i32, link: Link) -> Result<(), NodeError> {
    let failed = |said: String| NodeError::Network { said };
    let namespace = |pid: &str| fs::read_link(format!("/proc/{pid}/ns/net"));
    let own = namespace("self").map_err(|cause| failed(cause.to_string()))?;
    let began = Instant::now();
    while namespace(&holder.to_string()).is_ok_and(|held| held == own) {
        if began.elapsed() > TIMEOUT {
            return Err(failed(format!("process {holder} made no namespace")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let (interface, host, node, pods) = (link.interface(), link.host(), link.node(), link.pods());
    let here = format!(
        "ip link add name {interface} type veth peer name eth0 netns {holder} && \
         ip address add {host}/24 dev {interface} && ip link set {interface} up"
    );
    let there = format!(
        "ip link set lo up && ip address add {node}/24 dev eth0 && ip link set eth0 up && ip route add default via {host} && \
         echo 1 > /proc/sys/net/ipv4/ip_forward"
    );
    shell(&["ip", "route", "replace", "unreachable", &link.range()]).map_err(failed)?;
    shell(&["sh", "-c", &here]).map_err(failed)?;
    shell(&["nsenter", &format!("--net=/proc/{holder}/ns/net"), "sh", "-c", &there]).map_err(failed)?;
    shell(&["ip", "route", "add", &pods, "via", &node.to_string()]).map_err(failed)
}

/// Removes the route that outlasts a node's network, if it exists.
pub(super) fn release_range(link: Link) {
    let _ = shell(&["ip", "route", "delete", "unreachable", &link.range()]);
}

fn shell(line: &[&str]) -> Result<(), String> {
    let mut command = Command::new(line[0]);
    let output = command.args(&line[1..]).stdin(Stdio::null()).output().map_err(|cause| cause.to_string())?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{}: {}", line.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
}

/// The script of the first process in the namespaces. It creates the mounts, then waits for its end
/// and reaps orphaned processes. It runs in the cluster's folder.
pub(super) const INIT: &str = "\
set -eu
# Where programs have fixed places they find the node's own, not the machine's.
mount -t tmpfs -o mode=755 none /run
mount -t tmpfs -o mode=755 none /var
mkdir -p /run/netns /run/lock /var/lib/kubelet /var/lib/containerd /var/lib/cni /var/log /var/tmp
ln -s /run /var/run
mount --bind node/kubelet /var/lib/kubelet
mount --bind node/containerd /var/lib/containerd
mount --bind node/log /var/log
# Volumes that pods share with the node need it; no other namespace is a peer.
mount --make-rshared /
: > node/ready
sleep infinity &
wait
";

/// Waits for the child of a program that creates or enters namespaces.
pub(crate) async fn child_of(parent: i32) -> Option<ProcessRecord> {
    let began = Instant::now();
    while began.elapsed() < TIMEOUT {
        if let Some(child) = ProcessRecord::child_of(parent) {
            return Some(child);
        }
        ProcessRecord::of(parent)?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    None
}
