//! Reads a `Job`, and `spec.batch`.

mod gang;

use std::fmt;
use std::sync::{Arc, LazyLock};

use serde_json::Value;

use super::{ReadHook, SectionHook};
use crate::ids::GroupName;
use crate::kubernetes::{LabelSet, OWN_NAME, OWN_VALUE};
use crate::workload::native::NativeGang;
use crate::workload::native::complete::remove;
use crate::workload::native::field::{Findings, ManifestField};
use crate::workload::native::labels::{JOB_LABELS, JOB_NAME, Labels};
use crate::workload::native::policy::{self, RunPolicy};
use crate::workload::native::reading::Reading;
use crate::workload::section::{GroupsField, Section, SectionMut};
use crate::workload::{WorkloadSpec, shell_line};

pub(super) struct JobHook;

impl ReadHook for JobHook {
    fn gang(&self, root: &ManifestField<'_>, reading: Reading<'_>, findings: &mut Findings) -> NativeGang {
        gang::gang(&root.get("spec"), reading, findings)
    }

    fn run_policy(&self, root: &ManifestField<'_>, reading: Reading<'_>, findings: &mut Findings) -> RunPolicy {
        policy::job::read(root, reading.objects, findings)
    }

    fn complete(&self, object: &mut Value) {
        remove(object, "/spec", &["selector", "manualSelector"]);
        remove(object, "/metadata/labels", &JOB_LABELS);
        remove(object, "/spec/template/metadata/labels", &JOB_LABELS);
    }

    fn pod_labels<'a>(&self, _group: &'a GroupName, name: &'static str, labels: Labels<'a>) -> Arc<LabelSet> {
        // Most Jobs have no other labels, and share these sets.
        static PLAIN: LazyLock<[Arc<LabelSet>; 2]> =
            LazyLock::new(|| [OWN_VALUE, OWN_NAME].map(|name| Arc::new(controller_labels(name).into_iter().collect())));
        if labels.is_empty() {
            return Arc::clone(&PLAIN[usize::from(name == OWN_NAME)]);
        }
        Arc::new(controller_labels(name).into_iter().chain(labels).collect())
    }

    fn unpredictable_labels(&self) -> &'static [&'static str] {
        &["batch.kubernetes.io/job-completion-index"]
    }
}

fn controller_labels(name: &str) -> [(&str, &str); 4] {
    JOB_LABELS.map(|key| (key, if JOB_NAME.contains(&key) { name } else { OWN_VALUE }))
}

impl SectionHook for JobHook {
    fn section<'a>(&self, spec: &'a WorkloadSpec) -> Option<Section<'a>> {
        let batch = spec.batch.as_ref()?;
        Some(Section {
            field: "spec.batch",
            image: batch.image.as_deref(),
            head: None,
            groups: &batch.groups,
            groups_field: GroupsField { path: "spec.batch.groups", is_list: true },
            why_not_elastic: Some("every rank gets the world size when it starts"),
        })
    }

    fn section_mut<'a>(&self, spec: &'a mut WorkloadSpec) -> Option<SectionMut<'a>> {
        let batch = spec.batch.as_mut()?;
        Some(SectionMut { image: &mut batch.image, head: None, groups: &mut batch.groups, words: &mut batch.command })
    }

    fn command_line(&self, spec: &WorkloadSpec) -> Option<String> {
        Some(shell_line(&spec.batch.as_ref()?.command))
    }

    fn set_command(&self, spec: &mut WorkloadSpec, words: &[String]) {
        let Some(batch) = &mut spec.batch else { return };
        batch.command = words.to_vec();
    }

    fn visit_texts(&self, spec: &WorkloadSpec, visit: &mut dyn FnMut(fmt::Arguments<'_>, &str)) {
        for (index, word) in spec.batch.iter().flat_map(|batch| &batch.command).enumerate() {
            visit(format_args!("spec.batch.command[{index}]"), word);
        }
    }

    fn check_section(&self, spec: &WorkloadSpec, bad: &mut dyn FnMut(String, String)) {
        let Some(batch) = &spec.batch else { return };
        if batch.command.first().is_none_or(String::is_empty) {
            bad("spec.batch.command".into(), "it is empty: write the program and its arguments".into());
        }
        if batch.groups.is_empty() {
            bad("spec.batch.groups".into(), "it is empty: at least one group must run the command".into());
        }
    }
}
