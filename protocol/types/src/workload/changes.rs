//! Changes of a workload's program and resources: the flags that override a file, and the corrections of a rerun.

use std::collections::BTreeMap;

use record::Record;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{GroupSpec, Parameters, WorkloadSpec, pod_templates};
use crate::resources::{Cpu, Gpus, Memory, Span};
use crate::sku::Sku;

/// New values for a specification. A field that is not set keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct SpecChanges {
    /// Variables to add or replace.
    pub env: BTreeMap<String, String>,
    /// The code, as in `spec.code`.
    pub code: Option<String>,
    /// The git commit of `code`.
    pub commit: Option<String>,
    /// The command that runs first. An empty one removes it.
    pub setup: Option<String>,
    /// The program and its arguments.
    pub command: Option<Vec<String>>,
    /// The container image.
    pub image: Option<String>,
    /// The number of members.
    pub count: Option<u32>,
    /// GPUs of each member.
    pub gpus: Option<Gpus>,
    /// The accepted GPU models.
    pub gpu: Option<Vec<Sku>>,
    /// Cores of each member.
    pub cpu: Option<Cpu>,
    /// Memory of each member.
    pub memory: Option<Memory>,
    /// Cores of the head or the driver.
    pub head_cpu: Option<Cpu>,
    /// Memory of the head or the driver.
    pub head_memory: Option<Memory>,
    /// The time limit.
    pub time_limit: Option<Span>,
}

/// The reason why a change has no single meaning for a specification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The workload has no group of workers, or several.
    #[error("it has {0} groups of workers, so it is unclear which one gets the resources: change them in its file")]
    Groups(usize),
    /// The workload has no member that coordinates the others.
    #[error("it has no head or driver: set the cpu and memory of its members instead")]
    NoHead,
    /// The manifest has no container that stands for all.
    #[error("only a manifest with one pod template and one container can be changed in this way: edit its file")]
    Containers,
    /// Each kind has its own fields for this setting.
    #[error("a Kubernetes manifest has its own fields for {0}: edit its file")]
    OwnField(&'static str),
}

impl SpecChanges {
    /// Returns true if it changes nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the changes that have the effect of `earlier`, followed by these.
    #[must_use]
    pub fn after(self, earlier: Self) -> Self {
        Self {
            env: earlier.env.into_iter().chain(self.env).collect(),
            commit: if self.code.is_some() { self.commit } else { earlier.commit },
            code: self.code.or(earlier.code),
            setup: self.setup.or(earlier.setup),
            command: self.command.or(earlier.command),
            image: self.image.or(earlier.image),
            count: self.count.or(earlier.count),
            gpus: self.gpus.or(earlier.gpus),
            gpu: self.gpu.or(earlier.gpu),
            cpu: self.cpu.or(earlier.cpu),
            memory: self.memory.or(earlier.memory),
            head_cpu: self.head_cpu.or(earlier.head_cpu),
            head_memory: self.head_memory.or(earlier.head_memory),
            time_limit: self.time_limit.or(earlier.time_limit),
        }
    }

    /// Changes a specification. The caller has to check the result.
    pub fn apply(&self, spec: &mut WorkloadSpec) -> Result<(), ChangeError> {
        spec.env.extend(self.env.clone());
        spec.time_limit = self.time_limit.or(spec.time_limit);
        if let Some(code) = &self.code {
            // Without code, the working directory is one of the submitter's machine.
            spec.working_dir = spec.folder_in_code().map(str::to_owned);
            spec.code = Some(code.clone());
        }
        if let Some(setup) = &self.setup {
            spec.setup = Some(setup.clone()).filter(|setup| !setup.is_empty());
        }
        if let Some((hook, command)) = spec.section_hook().zip(self.command.as_ref()) {
            hook.set_command(spec, command);
        }
        let Some(section) = spec.section_mut() else { return self.change_manifest(spec) };
        if self.image.is_some() {
            section.image.clone_from(&self.image);
        }
        if self.changes_head() {
            let head = section.head.ok_or(ChangeError::NoHead)?;
            head.cpu = self.head_cpu.unwrap_or(head.cpu);
            head.memory = self.head_memory.unwrap_or(head.memory);
        }
        match section.groups {
            [group] => self.change_group(group),
            groups if self.changes_members() => return Err(ChangeError::Groups(groups.len())),
            _ => {}
        }
        Ok(())
    }

    /// Changes the copy of an ended workload. As in every rerun, a variable replaces the parameter of the same name.
    pub fn apply_to_copy(&self, spec: &mut WorkloadSpec) -> Result<(), ChangeError> {
        if let Some(array) = &mut spec.array {
            let mut rows = array.parameters.to_vec();
            rows.iter_mut().for_each(|row| self.override_parameters(row));
            array.parameters = rows.into();
        }
        self.apply(spec)
    }

    /// Gives each parameter the value of the variable with its name, if there is one.
    pub fn override_parameters(&self, parameters: &mut Parameters) {
        for (name, value) in parameters {
            if let Some(changed) = self.env.get(name) {
                value.clone_from(changed);
            }
        }
    }

    fn changes_head(&self) -> bool {
        self.head_cpu.is_some() || self.head_memory.is_some()
    }

    fn changes_members(&self) -> bool {
        self.count.is_some() || self.gpus.is_some() || self.gpu.is_some() || self.cpu.is_some() || self.memory.is_some()
    }

    fn change_group(&self, group: &mut GroupSpec) {
        if self.count.is_some() {
            group.count = self.count;
            group.min = None;
            group.max = None;
        }
        group.cpu = self.cpu.unwrap_or(group.cpu);
        group.memory = self.memory.unwrap_or(group.memory);
        group.gpus = self.gpus.unwrap_or(group.gpus);
        if let Some(models) = &self.gpu {
            group.gpu.clone_from(models);
        } else if group.gpus == Gpus(0) {
            group.gpu.clear();
        }
    }

    /// Returns true if it changes fields that a manifest has in its own text.
    pub fn changes_pods(&self) -> bool {
        self.changes_head() || self.changes_members() || self.image.is_some() || self.command.is_some()
    }

    fn change_manifest(&self, spec: &mut WorkloadSpec) -> Result<(), ChangeError> {
        let Some(manifest) = spec.manifest.as_mut().filter(|_| self.changes_pods()) else { return Ok(()) };
        if self.changes_head() {
            return Err(ChangeError::OwnField("a head or a driver"));
        } else if self.count.is_some() {
            return Err(ChangeError::OwnField("the number of members"));
        } else if self.gpu.is_some() {
            return Err(ChangeError::OwnField("the GPU model"));
        }
        let mut object = manifest.object();
        let [template] = &pod_templates(&object)[..] else { return Err(ChangeError::Containers) };
        let containers = object.pointer_mut(&format!("{template}/spec/containers")).and_then(Value::as_array_mut);
        let Some([container]) = containers.map(Vec::as_mut_slice) else { return Err(ChangeError::Containers) };
        self.change_container(container)?;
        manifest.replace_object(&object);
        Ok(())
    }

    fn change_container(&self, container: &mut Value) -> Result<(), ChangeError> {
        const GPU: &str = "nvidia.com/gpu";
        if let Some(image) = &self.image {
            container["image"] = json!(image);
        }
        if let Some(command) = &self.command {
            container["command"] = json!(command);
            container["args"] = json!([]);
        }
        let resources = &container["resources"];
        let mut limited = resources["limits"].as_object().into_iter().flat_map(|limits| limits.keys());
        let has_other_gpus = limited.any(|name| name != GPU && (name.contains("gpu") || name.contains("/mig-")));
        if self.gpus.is_some() && (has_other_gpus || !resources["claims"].is_null()) {
            return Err(ChangeError::OwnField("claims, and for other GPUs than nvidia.com/gpu"));
        }
        for (name, amount) in [("cpu", json!(self.cpu)), ("memory", json!(self.memory)), (GPU, json!(self.gpus))] {
            if amount.is_null() {
                continue;
            }
            let resources = &mut container["resources"];
            // A device needs a limit, and an old limit might be below the new request.
            if name == GPU || !resources["limits"][name].is_null() {
                resources["limits"][name] = amount.clone();
            }
            resources["requests"][name] = amount;
        }
        Ok(())
    }
}
