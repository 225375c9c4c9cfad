//! Lays out what the pods of all frameworks share: resources, environment and security.

use agent_runtime::guard::plan::MARK;
use agent_runtime::task;
use protocol::control::GroupPlacement;
use protocol::placement::all_members;
use protocol::resources::{Gpus, Resources};
use protocol::workload::{Framework, GRACE_VARIABLE, SecretUse};
use serde_json::{Value, json};

use super::super::kinds::{Kind, Manifest};
use super::error::ManifestError;
use super::fields::{Access, Volume, amounts, field_variable, literal, member_variable, merge, variable};
use super::guard::DefaultCommand;
use super::layout::{Layout, PodSecurity};
use super::names::name;
use super::nodes::keep_node;
use crate::kube::GPU;

/// The main container of a pod.
pub(super) struct Container<'a> {
    pub name: &'a str,
    pub image: &'a str,
    /// The program and its arguments. Empty if the image defines them.
    pub command: Vec<String>,
    /// The command that a guard starts if `command` is empty.
    pub default_command: DefaultCommand<'a>,
    /// Variables beyond those of all members. They take precedence.
    pub env: Vec<Value>,
}

impl<'a> Container<'a> {
    /// Returns a container that runs the image's own command.
    pub(super) fn of_image(name: &'a str, image: &'a str, member_name: &str, command: &'a [&'a str]) -> Self {
        let default_command = DefaultCommand::Known(command);
        Self { name, image, command: vec![], default_command, env: vec![member_variable(member_name)] }
    }
}

impl Layout<'_> {
    /// Returns the resources of a member's main container. Its placement also includes its sidecars.
    pub(super) fn main_resources(&self, placement: &GroupPlacement) -> Resources {
        let spec = &self.order.spec;
        let own = spec.pod_template.as_ref().and_then(|_| spec.main_resources(&placement.group));
        own.map_or(placement.each, |own| Resources { gpu_milli: placement.each.gpu_milli, ..own })
    }

    /// Returns the `resources` of a member's main container. Requests and limits are the same.
    pub(super) fn resources(&self, placement: &GroupPlacement) -> Result<Value, ManifestError> {
        let gpu_milli = placement.each.gpu_milli;
        let mut amounts = amounts(&self.main_resources(placement));
        let group = placement.group.to_string();
        let asked = Gpus(gpu_milli).to_string();
        let devices = self.devices.get(&placement.group);
        let resource = devices.map_or(GPU, |devices| &devices.resource);
        let claims = self.container_claims(placement);
        match (gpu_milli, devices.and_then(|devices| devices.parts)) {
            (0, _) => {}
            (whole, None) if whole % 1000 == 0 && claims.is_some() => {}
            (whole, None) if whole % 1000 == 0 => {
                amounts.insert(resource.to_owned(), json!((whole / 1000).to_string()));
            }
            (1..1000, Some(_)) => {
                amounts.insert(resource.to_owned(), json!("1"));
            }
            (1..1000, None) => return Err(ManifestError::Share { group, asked }),
            _ => return Err(ManifestError::Fraction { group, asked }),
        }
        let mut resources = json!({"requests": amounts, "limits": amounts});
        if let Some(claims) = claims {
            resources["claims"] = claims;
        }
        Ok(resources)
    }

    /// Returns the variables of every member of a group. Tidewater's own take precedence over the
    /// workload's.
    pub(super) fn environment(&self, placement: &GroupPlacement, more: Vec<Value>) -> Vec<Value> {
        let pool = self.order.spec.pool.as_ref().map_or("default", |pool| pool.name().as_str());
        // Programs find their checkpoints by this name, so a Job keeps it when its indexes become tasks.
        let job = self.order.task.as_ref().filter(|task| task.is_job_index).map(|task| &task.parent);
        let workload = format!("{}/{}", self.order.key.namespace, job.unwrap_or(&self.order.key.name));
        let mut own = vec![
            variable(MARK, &self.order.attempt.to_string()),
            variable("TIDEWATER_WORKLOAD", &workload),
            variable("TIDEWATER_CLUSTER", self.settings.cluster.as_str()),
            variable("TIDEWATER_POOL", pool),
            variable("TIDEWATER_GROUP", placement.group.as_str()),
            variable(GRACE_VARIABLE, &(self.order.spec.grace_period_of(&placement.group).0 / 1000).to_string()),
            field_variable("TIDEWATER_NODE", "spec.nodeName"),
            // Without it, Python would delay the log.
            variable("PYTHONUNBUFFERED", "1"),
        ];
        let gpu_milli = placement.each.gpu_milli;
        if gpu_milli == 0 {
            // Images that are built for GPUs request all GPUs of the node, but a member without
            // GPUs must see none.
            own.push(variable("NVIDIA_VISIBLE_DEVICES", "void"));
        } else if gpu_milli < 1000 {
            own.push(variable("TIDEWATER_GPU_SHARE", &Gpus(gpu_milli).to_string()));
        }
        own.extend(self.token_variables());
        own.extend(self.task_variables());
        own.extend(more);
        let spec = &self.order.spec;
        let is_own = |name: &str| spec.is_rendezvous_variable(name) || own.iter().any(|own| own["name"] == name);
        let users = spec.env.iter().filter(|(name, _)| !is_own(name)).map(|(n, v)| variable(n, v));
        let secret = |use_: &SecretUse| Some((use_.env.clone()?, use_.name.clone(), use_.key.clone()?));
        let secrets = spec.secrets.iter().filter_map(secret).filter(|(name, ..)| !is_own(name)).map(
            |(name, secret, key)| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}}),
        );
        // A variable can only refer to those before it.
        users.chain(secrets).collect::<Vec<_>>().into_iter().chain(own).collect()
    }

    /// Returns the variables that tell a task its index.
    pub(super) fn task_variables(&self) -> impl Iterator<Item = Value> {
        task::variables(self.order).map(|(name, value)| variable(name, &value))
    }

    /// Returns a container's security context. Images define the rest, unless the namespace
    /// requires more.
    pub(super) fn container_security(&self) -> Value {
        match self.rules.security {
            PodSecurity::Usual => json!({"allowPrivilegeEscalation": false}),
            PodSecurity::Restricted => json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}),
        }
    }

    /// Returns a pod's security context.
    pub(super) fn pod_security(&self) -> Value {
        let mut context = json!({"seccompProfile": {"type": "RuntimeDefault"}});
        if self.rules.security == PodSecurity::Restricted {
            context["runAsNonRoot"] = json!(true);
        }
        context
    }

    /// Returns a pod template of a group: its main container, with the workload's own template laid over it.
    pub(super) fn template(
        &self,
        placement: &GroupPlacement,
        container: Container<'_>,
    ) -> Result<Value, ManifestError> {
        let mut main = json!({
            "name": container.name,
            "image": container.image,
            "env": self.environment(placement, container.env),
            "resources": self.resources(placement)?,
            "securityContext": self.container_security(),
        });
        if !container.command.is_empty() {
            main["command"] = container.command.iter().map(|word| literal(&task::expand(self.order, word))).collect();
        }
        self.set_pull_policy(&mut main);
        let mut template = json!({
            "metadata": self.pod_metadata(placement.group.as_str()),
            "spec": {
                "restartPolicy": "Never",
                "automountServiceAccountToken": false,
                "enableServiceLinks": false,
                "securityContext": self.pod_security(),
                "affinity": self.affinity(placement),
                "tolerations": self.tolerations(Some(placement)),
                "containers": [main],
            },
        });
        if let Some(claims) = self.pod_claims(placement) {
            template["spec"]["resourceClaims"] = claims;
        }
        self.apply_overlay(&mut template, placement);
        self.mount_claims(&mut template);
        self.mount_shared_memory(&mut template, &self.main_resources(placement));
        keep_node(&mut template);
        self.bind(&mut template, placement);
        self.set_priority(&mut template);
        self.set_scheduler(&mut template);
        self.set_grace_period(&mut template, placement);
        self.add_guards(&mut template, placement, container.default_command)?;
        self.add_code(&mut template, placement)?;
        self.mount_secrets(&mut template);
        self.mount_tokens(&mut template);
        Ok(template)
    }

    /// Mounts the workload's secrets with a path in the first container.
    pub(super) fn mount_secrets(&self, template: &mut Value) {
        let files =
            self.order.spec.secrets.iter().filter_map(|secret| Some((&secret.name, secret.mount_path.as_ref()?)));
        for (index, (secret, path)) in files.enumerate() {
            let (name, source) = (format!("secret-{index}"), json!({"secret": {"secretName": secret}}));
            Volume { name: &name, source, path, access: Access::Read }.mount(template);
        }
    }

    /// Sets the priority class of a pod, if the settings have one for such workloads.
    pub(super) fn set_priority(&self, template: &mut Value) {
        if let Some(class) = self.settings.priority_class_for(self.order.spec.preemptible) {
            template["spec"]["priorityClassName"] = json!(class);
        }
    }

    /// Returns the metadata of a group's pods.
    pub(super) fn pod_metadata(&self, group: &str) -> Value {
        let mut labels = self.scheduler_hints(&self.settings.pod_labels);
        merge(&mut labels, self.labels_of(group));
        let mut metadata = json!({"labels": labels});
        if !self.settings.pod_annotations.is_empty() {
            metadata["annotations"] = self.scheduler_hints(&self.settings.pod_annotations);
        }
        metadata
    }

    /// Returns labels or annotations from the settings, with the gang's name and size filled in for
    /// the cluster's scheduler.
    fn scheduler_hints(&self, all: &[(String, String)]) -> Value {
        let gang = name(self.order, "gang", 63);
        // Spark's driver creates its executors after its start, so it must not wait for them.
        let at_once = match self.order.spec.framework() {
            Ok(Framework::Spark) => 1,
            _ => all_members(&self.order.placement),
        };
        let fill = |value: &String| value.replace("{gang}", &gang).replace("{size}", &at_once.to_string());
        all.iter().map(|(name, value)| (name.clone(), json!(fill(value)))).collect()
    }

    /// Sets the scheduler that places a pod, if the settings name one.
    pub(super) fn set_scheduler(&self, template: &mut Value) {
        if let Some(scheduler) = &self.settings.scheduler {
            template["spec"]["schedulerName"] = json!(scheduler);
        }
    }

    /// Returns a pod as a controller will create it from a template.
    pub(super) fn sample(&self, name: &str, template: &Value) -> Manifest {
        let mut object = json!({"apiVersion": "v1", "kind": "Pod"});
        object["metadata"] = template["metadata"].clone();
        object["metadata"]["name"] = json!(name);
        object["metadata"]["namespace"] = json!(self.namespace());
        object["spec"] = template["spec"].clone();
        Manifest { kind: Kind::Pod, name: name.to_owned(), object }
    }
}
