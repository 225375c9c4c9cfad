//! The operators that only slow tests use, and their command lines. Each has one port on loopback;
//! metrics and leader election are off.

use std::ffi::OsString;
use std::fs;

use serde_json::{Value, json};

use super::arguments::ArgumentList;
use super::credentials::{CredentialsError, Files, write_private};
use super::ports::Ports;
use super::settings::{Component, Settings};
use crate::images::Image;

/// The folder below `TMPDIR` in which controller-runtime expects a webhook server's certificate.
const CERTIFICATES: &str = "k8s-webhook-server/serving-certs";
const INIT_CONTAINER: &str = "pytorch-init-container.yaml";
/// The webhooks that Volcano's installation registers. Its program has another default.
const VOLCANO_WEBHOOKS: &str = "/jobs/mutate,/jobs/validate,/podgroups/validate,/queues/mutate,/queues/validate,/hypernodes/validate,/cronjobs/validate";

/// An operator with its custom resources and admission webhooks. Its programs are built when a test
/// first provides them, which takes minutes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    /// Kubeflow's training operator, only for PyTorchJobs.
    Training,
    /// JobSet.
    JobSet,
    /// LeaderWorkerSet.
    LeaderWorkerSet,
    /// Kubeflow's MPI operator, for MPIJobs of version `v2beta1`.
    Mpi,
    /// Kubeflow Trainer, for TrainJobs, with JobSet. They need one of
    /// [`Binaries::training_runtimes`](crate::Binaries::training_runtimes), or a test's own runtime.
    Trainer,
    /// Volcano's controllers, webhooks and scheduler.
    Volcano,
}

impl Operator {
    /// All operators.
    pub const ALL: [Operator; 6] =
        [Self::Training, Self::JobSet, Self::LeaderWorkerSet, Self::Mpi, Self::Trainer, Self::Volcano];

    /// Returns its processes, and those of the operators that it depends on.
    pub const fn components(self) -> &'static [Component] {
        match self {
            Self::Training => &[Component::TrainingOperator],
            Self::JobSet => &[Component::JobSet],
            Self::LeaderWorkerSet => &[Component::LeaderWorkerSet],
            Self::Mpi => &[Component::MpiOperator],
            Self::Trainer => &[Component::JobSet, Component::Trainer],
            Self::Volcano => &[Component::VolcanoWebhooks, Component::VolcanoControllers, Component::VolcanoScheduler],
        }
    }
}

/// Returns true if a component belongs to an [`Operator`].
pub(super) fn includes(component: Component) -> bool {
    Operator::ALL.iter().any(|operator| operator.components().contains(&component))
}

pub(super) fn training(list: ArgumentList, settings: &Settings, files: &Files, ports: Ports) -> ArgumentList {
    let list = list
        .set("kubeconfig", files.kubeconfig_of(Component::TrainingOperator))
        .set("webhook-server-port", ports.training_operator.to_string());
    if settings.node.is_none() {
        return list;
    }
    list.set("pytorch-init-container-template-file", files.at(INIT_CONTAINER))
}

/// Returns the container in which a PyTorchJob's workers wait for their master on a real node, which
/// can't pull Alpine for the operator's own. It has the same name and resources.
fn init_container() -> Value {
    // This `nslookup` fails unless the name exists in every search domain, so its output decides.
    let wait = "until nslookup {{.MasterAddr}} | grep ^Name:; do sleep 1; done";
    json!([{
        "name": "init-pytorch", "image": Image::Batch.reference(), "command": ["sh", "-c", wait],
        "resources": {"requests": {"cpu": "50m", "memory": "10Mi"}, "limits": {"cpu": "100m", "memory": "20Mi"}},
    }])
}

/// Returns the arguments of an operator that has a configuration file.
pub(super) fn configured(list: ArgumentList, component: Component, files: &Files) -> ArgumentList {
    list.set("kubeconfig", files.kubeconfig_of(component)).set("config", files.at(&configuration_name(component)))
}

pub(super) fn mpi(list: ArgumentList, files: &Files, ports: Ports) -> ArgumentList {
    list.set("kubeConfig", files.kubeconfig_of(Component::MpiOperator))
        .set("health-probe-bind-address", format!("127.0.0.1:{}", ports.mpi_operator))
}

pub(super) fn volcano_webhooks(list: ArgumentList, files: &Files, ports: Ports) -> ArgumentList {
    list.set("kubeconfig", files.kubeconfig_of(Component::VolcanoWebhooks))
        .set("listen-address", "127.0.0.1")
        .set("port", ports.volcano.to_string())
        .set("webhook-url", format!("https://127.0.0.1:{}", ports.volcano))
        .set("enabled-admission", VOLCANO_WEBHOOKS)
        .set("ca-cert-file", files.at("ca.crt"))
        .set("tls-cert-file", files.at("server.crt"))
        .set("tls-private-key-file", files.at("server.key"))
}

/// Returns the arguments of Volcano's controllers or scheduler, which have no ports.
pub(super) fn volcano(list: ArgumentList, component: Component, files: &Files) -> ArgumentList {
    list.set("kubeconfig", files.kubeconfig_of(component)).set("leader-elect", "false")
}

/// Returns the variables that keep an operator's files in the control plane's folder.
pub(super) fn environment(component: Component, files: &Files) -> Vec<(&'static str, OsString)> {
    match component {
        Component::VolcanoScheduler => vec![("DEBUG_SOCKET_DIR", files.at("volcano-sockets").into())],
        _ if includes(component) => vec![("TMPDIR", files.at("").into())],
        _ => vec![],
    }
}

/// Writes the operators' configuration files, and the certificate of their webhooks.
pub(super) fn write_configurations(files: &Files, settings: &Settings, ports: Ports) -> Result<(), CredentialsError> {
    if !settings.components.iter().copied().any(includes) {
        return Ok(());
    }
    write_private(&files.at(INIT_CONTAINER), &init_container().to_string())?;
    let folder = files.at(CERTIFICATES);
    for (from, to) in [("server.crt", "tls.crt"), ("server.key", "tls.key")] {
        let file = folder.join(to);
        let copied = fs::create_dir_all(&folder).and_then(|()| fs::copy(files.at(from), &file));
        copied.map_err(|cause| CredentialsError::File { file, cause })?;
    }
    for (component, group, certificates) in [
        (Component::JobSet, "config.jobset.x-k8s.io", "internalCertManagement"),
        (Component::LeaderWorkerSet, "config.lws.x-k8s.io", "internalCertManagement"),
        (Component::Trainer, "config.trainer.kubeflow.org", "certManagement"),
    ] {
        let mut configuration = json!({
            "apiVersion": format!("{group}/v1alpha1"),
            "kind": "Configuration",
            "webhook": {"host": "127.0.0.1", "port": ports.of_webhooks(component)},
            "health": {"healthProbeBindAddress": "0"},
            "metrics": {"bindAddress": "0"},
            "leaderElection": {"leaderElect": false},
            certificates: {"enable": false},
        });
        // Trainer has no such setting. The others have a default that ignores `TMPDIR`.
        if component != Component::Trainer {
            configuration["webhook"]["certDir"] = json!(folder);
        }
        write_private(&files.at(&configuration_name(component)), &format!("{configuration:#}\n"))?;
    }
    Ok(())
}

fn configuration_name(component: Component) -> String {
    format!("{}.yaml", component.name())
}
