//! Waits for a role's pods, and says why they don't start.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, bail};
use serde_json::Value;

use super::session::Session;
use super::{Json, OURS, find};
use crate::kubectl::Kubectl;

pub const POLL: Duration = Duration::from_secs(2);
/// How long an error of a pod must last. The kubelet tries again after ten seconds.
const PERSISTENT: Duration = Duration::from_secs(30);

/// The state of a StatefulSet or a Deployment.
struct Rollout<'a> {
    workload: &'a Value,
    /// The pods with the current template.
    current: Vec<&'a Value>,
    outdated: Vec<&'a Value>,
}

impl<'a> Rollout<'a> {
    fn of(workload: &'a Value, objects: &'a [Value]) -> Self {
        let revision = |object: &'a Value| &object.at("metadata.annotations")["deployment.kubernetes.io/revision"];
        let newest = objects.iter().find(|set| set["kind"] == "ReplicaSet" && revision(set) == revision(workload));
        let is_current = |pod: &&Value| match newest {
            Some(set) => pod.text("metadata.ownerReferences.0.name") == set.name(),
            None => pod.at("metadata.labels.controller-revision-hash") == workload.at("status.updateRevision"),
        };
        let (current, outdated) = objects.iter().filter(|object| is_live_pod(object)).partition(is_current);
        Self { workload, current, outdated }
    }

    fn is_observed(&self) -> bool {
        self.workload.at("status.observedGeneration") == self.workload.at("metadata.generation")
    }

    fn ready(&self) -> usize {
        let is_ready = |pod: &Value| condition(pod, "Ready")["status"] == "True" && !is_terminating(pod);
        self.current.iter().filter(|pod| is_ready(pod)).count()
    }

    fn is_complete(&self) -> bool {
        self.is_observed() && self.outdated.is_empty() && self.workload.at("spec.replicas") == self.ready()
    }

    /// Returns true for an outdated coordinator that a rolling update would never reach.
    fn is_blocked_by(&self, pod: &Value) -> bool {
        // New replicas can't get ready before the single old one knows of them.
        let others_run = self.current.iter().filter(|pod| container(pod).at("state.running").is_object()).count() == 2;
        Fault::of(pod).is_some() || condition(pod, "PodScheduled")["status"] == "False" || is_single(pod) && others_run
    }
}

/// Returns true if a coordinator's pod has no peers.
pub fn is_single(pod: &Value) -> bool {
    let args = pod.texts("spec.containers.0.args");
    args.first().is_some_and(|command| command == "coordinator") && super::adopt::replicas(&args) == 1
}

/// Returns false for pods that have ended, or that linger on a lost node.
fn is_live_pod(object: &Value) -> bool {
    let deadline = humantime::parse_rfc3339(object.text("metadata.deletionTimestamp"));
    object["kind"] == "Pod"
        && !matches!(object.text("status.phase"), "Failed" | "Succeeded")
        && !deadline.is_ok_and(|deadline| deadline < SystemTime::now())
}

fn is_terminating(pod: &Value) -> bool {
    !pod.at("metadata.deletionTimestamp").is_null()
}

fn condition<'a>(pod: &'a Value, kind: &str) -> &'a Value {
    pod.items("status.conditions").iter().find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

/// Returns the status of Tidewater's container, which has the name of its role.
fn container(pod: &Value) -> &Value {
    let role = &pod.at("metadata.labels")["app.kubernetes.io/component"];
    pod.items("status.containerStatuses").iter().find(|status| status["name"] == *role).unwrap_or(&Value::Null)
}

/// An error of a pod that waiting is unlikely to fix.
enum Fault {
    Image,
    Configuration,
    Crash,
}

impl Fault {
    fn of(pod: &Value) -> Option<Self> {
        let status = container(pod);
        match status.text("state.waiting.reason") {
            "ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName" => Some(Self::Image),
            "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" => Some(Self::Configuration),
            "CrashLoopBackOff" => Some(Self::Crash),
            _ => (status.at("state.terminated").is_object() && status["restartCount"] != 0).then_some(Self::Crash),
        }
    }

    async fn explain(&self, kubectl: &Kubectl, pod: &Value, role: &str) -> String {
        let name = pod.name();
        let message = container(pod).text("state.waiting.message");
        match self {
            Self::Image => format!(
                "{name} can't pull the image {} ({message}). Push the image to a registry that the nodes can read, \
                 and name it with --image. A private one also needs --set 'image.pullSecrets={{SECRET}}'",
                container(pod).text("image")
            ),
            Self::Configuration => format!("{name} can't start: {message}"),
            Self::Crash => format!("{name} keeps exiting. Its log ends with:\n{}", log(kubectl, name, role).await),
        }
    }
}

/// Returns the selector for the objects of a role.
pub fn selector(role: &str) -> String {
    format!("{OURS},app.kubernetes.io/component={role}")
}

/// Waits until all pods of `coordinator` or `agent` are up to date and ready.
pub async fn wait(session: &Session<'_>, role: &str, limit: Duration) -> anyhow::Result<()> {
    let kubectl = &session.target.kubectl;
    let (kind, kinds) = match role {
        "coordinator" => ("StatefulSet", "statefulsets.apps,pods,persistentvolumeclaims"),
        _ => ("Deployment", "deployments.apps,replicasets.apps,pods"),
    };
    // A load balancer can take minutes to register each pod, so each pod gets the whole limit.
    let mut progressed_at = Instant::now();
    let mut most_ready = 0;
    let mut last_healthy = progressed_at;
    let mut reported = None;
    loop {
        let objects: Vec<Value> = kubectl.list(kinds, &[&selector(role)]).await?;
        let workload = find(&objects, kind, role).with_context(|| format!("the {kind} {role} was deleted"))?;
        let rollout = Rollout::of(workload, &objects);
        if rollout.is_complete() {
            return Ok(());
        }
        let progress = format!("{} of {} {role} pods are ready", rollout.ready(), workload.at("spec.replicas"));
        if rollout.is_observed() && reported.replace(rollout.ready()) != Some(rollout.ready()) {
            session.out.note(&format!("Waiting: {progress}"));
        }
        if kind == "StatefulSet" && rollout.is_observed() {
            for pod in rollout.outdated.iter().filter(|pod| !is_terminating(pod)) {
                if session.record.restart_together || rollout.is_blocked_by(pod) {
                    session.target.delete("pods", &[pod.name(), "--wait=false"]).await?;
                }
            }
        }
        if rollout.is_observed() && rollout.ready() > most_ready {
            most_ready = rollout.ready();
            progressed_at = Instant::now();
        }
        let is_late = progressed_at.elapsed() >= limit;
        match rollout.current.iter().find_map(|pod| Some((pod, Fault::of(pod)?))) {
            Some((pod, fault)) if is_late || last_healthy.elapsed() >= PERSISTENT => {
                bail!(fault.explain(kubectl, pod, role).await)
            }
            Some(_) => {}
            None if is_late => bail!(
                "only {progress} after {} s (--wait): {}\nFix that, and run this command again",
                limit.as_secs(),
                explain_delay(kubectl, &rollout, &objects, role).await
            ),
            None => last_healthy = Instant::now(),
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn explain_delay(kubectl: &Kubectl, rollout: &Rollout<'_>, objects: &[Value], role: &str) -> String {
    // A pending claim or pod keeps the others from getting ready, so it is the likelier cause.
    for kind in ["PersistentVolumeClaim", "Pod"] {
        let is_pending = |object: &&Value| object["kind"] == kind && object.at("status.phase") == "Pending";
        if let Some(warning) = last_warning(kubectl, &Vec::from_iter(objects.iter().filter(is_pending))).await {
            return warning;
        }
    }
    if let Some(pod) = rollout.current.iter().find(|pod| condition(pod, "Ready")["status"] != "True") {
        return format!("the log of {} ends with:\n{}", pod.name(), log(kubectl, pod.name(), role).await);
    }
    last_warning(kubectl, &Vec::from_iter(objects)).await.unwrap_or_else(|| "Kubernetes reports no error".into())
}

/// Returns the latest warning event about any of these objects.
pub async fn last_warning(kubectl: &Kubectl, objects: &[&Value]) -> Option<String> {
    let events: Vec<Value> = kubectl.list("events", &["--field-selector=type=Warning"]).await.ok()?;
    let is_relevant =
        |event: &&Value| objects.iter().any(|one| one.at("metadata.uid") == event.at("involvedObject.uid"));
    let event = events
        .iter()
        .filter(is_relevant)
        .max_by_key(|event| event.text("lastTimestamp").max(event.text("eventTime")))?;
    Some(format!("{}: {}", event.text("involvedObject.name"), event.text("message")))
}

/// Returns the last complaints in the logs of a pod or a selector, or else their last lines.
pub async fn log(kubectl: &Kubectl, pods: &str, role: &str) -> String {
    let log = kubectl.run(&["logs", pods, "--container", role, "--tail=100"]).await.unwrap_or_else(|e| e.to_string());
    let is_complaint = |line: &&str| line.starts_with("error") || line.contains(" WARN ") || line.contains(" ERROR ");
    let complaints: Vec<&str> = log.lines().filter(is_complaint).collect();
    let lines = if complaints.is_empty() { log.lines().collect() } else { complaints };
    let last = lines[lines.len().saturating_sub(4)..].iter();
    last.map(|line| format!("  {}", line.replace(char::is_control, " "))).collect::<Vec<_>>().join("\n")
}
