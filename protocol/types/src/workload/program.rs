//! The program that a workload runs, whether a section or a manifest describes it.

use serde_json::Value;

use super::{Framework, WorkloadSpec, pod_templates};

/// The command, image and variables of a group of members, for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    /// The command as a user would type it. It is empty if the image or an operator chooses the command.
    pub command: String,
    /// The container image.
    pub image: Option<String>,
    /// The variables that a manifest sets, each as `NAME=VALUE`.
    pub variables: Vec<String>,
}

/// Quotes words for a shell. A single word is taken as a shell command.
pub fn shell_line(words: &[String]) -> String {
    if let [command] = words {
        return command.clone();
    }
    let is_safe = |letter: char| letter.is_ascii_alphanumeric() || "-_./=:,@%+".contains(letter);
    let quote = |word: &String| {
        if !word.is_empty() && word.chars().all(is_safe) {
            word.clone()
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    };
    words.iter().map(quote).collect::<Vec<_>>().join(" ")
}

impl WorkloadSpec {
    /// Returns the distinct programs of its members.
    pub fn programs(&self) -> Vec<Program> {
        if let Some(command) = self.section_hook().and_then(|hook| hook.command_line(self)) {
            return vec![Program { command, image: self.image().map(str::to_owned), variables: vec![] }];
        }
        let Some(manifest) = &self.manifest else { return vec![] };
        let object = manifest.object();
        let mut programs = vec![];
        // Some kinds have a container's fields in their own specification, or in that of a trainer.
        for container in [&object["spec"], &object["spec"]["trainer"]].into_iter().chain(first_containers(&object)) {
            let program = read_container(container);
            if (program.image.is_some() || !program.command.is_empty()) && !programs.contains(&program) {
                programs.push(program);
            }
        }
        programs
    }

    /// Returns the folder within its uploaded code in which commands run, unless that is the top.
    pub fn folder_in_code(&self) -> Option<&str> {
        self.code.as_ref().and(self.working_dir.as_deref())
    }

    pub(super) fn check_setup(&self, bad: &mut impl FnMut(String, String)) {
        let Some(setup) = &self.setup else { return };
        if setup.trim().is_empty() {
            bad("spec.setup".into(), "it is empty: write a shell command, or leave it out".into());
        }
        let Some(manifest) = &self.manifest else { return };
        let has_hook = self.defined_kind().is_some_and(|kind| kind.hook.is_some());
        let problem = if has_hook || self.framework() != Ok(Framework::Batch) {
            "the operator of this kind chooses the commands of its pods: install packages in the manifest or the image"
        } else if first_containers(&manifest.object()).any(|container| container["command"][0].is_null()) {
            "it runs before the command of each pod's first container: write the image's command into the manifest"
        } else {
            return;
        };
        bad("spec.setup".into(), problem.into());
    }
}

fn first_containers(object: &Value) -> impl Iterator<Item = &Value> {
    pod_templates(object).into_iter().filter_map(|template| object.pointer(&format!("{template}/spec/containers/0")))
}

fn read_container(container: &Value) -> Program {
    let mut words = vec![];
    for field in ["entrypoint", "mainApplicationFile", "command", "args", "arguments"] {
        let value = &container[field];
        let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        words.extend(items.iter().filter_map(Value::as_str).map(str::to_owned));
    }
    let describe = |variable: &Value| {
        let fallback = if variable["valueFrom"].is_null() { "" } else { "(set by Kubernetes)" };
        Some(format!("{}={}", variable["name"].as_str()?, variable["value"].as_str().unwrap_or(fallback)))
    };
    Program {
        command: shell_line(&words),
        image: container["image"].as_str().map(str::to_owned),
        variables: container["env"].as_array().into_iter().flatten().filter_map(describe).collect(),
    }
}
