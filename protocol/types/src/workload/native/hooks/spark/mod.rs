//! Reads a `SparkApplication`, and `spec.spark`.

pub(super) mod gang;
mod pod_rules;
pub(super) mod submit;

use std::fmt;
use std::sync::Arc;

use super::{ReadHook, SectionHook};
use crate::ids::GroupName;
use crate::kubernetes::{LabelSet, OWN_VALUE};
use crate::workload::native::field::{Findings, ManifestField};
use crate::workload::native::labels::Labels;
use crate::workload::native::policy::{RunPolicy, UNLIMITED, count, seconds};
use crate::workload::native::reading::Reading;
use crate::workload::native::{NativeGang, NativeManifest};
use crate::workload::section::{GroupsField, Section, SectionMut};
use crate::workload::{WorkloadSpec, is_fixed, shell_line};

pub(super) struct SparkHook;

impl ReadHook for SparkHook {
    fn gang(&self, root: &ManifestField<'_>, reading: Reading<'_>, findings: &mut Findings) -> NativeGang {
        let annotation = root.get("metadata").get("annotations").get(submit::SPARK_SUBMIT_ANNOTATION);
        let is_from_spark_submit = !reading.is_for_level_6 && annotation.as_str() == Some("true");
        NativeGang { is_from_spark_submit, ..gang::gang(root, reading, findings) }
    }

    /// Each retry is a new attempt, so any agent can run it.
    fn run_policy(&self, root: &ManifestField<'_>, _reading: Reading<'_>, findings: &mut Findings) -> RunPolicy {
        let spec = root.get("spec");
        let policy = spec.get("restartPolicy");
        if policy.value().is_some_and(|value| !value.is_object()) {
            policy.report("expected a mapping, such as {type: OnFailure, onFailureRetries: 3}", findings);
        }
        let retries = count(&policy.get("onFailureRetries"), findings);
        let interval = seconds(&policy.get("onFailureRetryInterval"), findings);
        let backoff_limit = match policy.get("type").one_of(&["Never", "OnFailure", "Always"], findings) {
            Some("OnFailure") => retries,
            Some("Always") => Some(UNLIMITED),
            _ => None,
        };
        let driver_name =
            spec.get("driver").get("podName").or(spec.get("sparkConf").get("spark.kubernetes.driver.pod.name"));
        let needs_support = driver_name.non_empty_text(findings).is_some();
        RunPolicy { backoff_limit, retry_interval: backoff_limit.and(interval), needs_support, ..RunPolicy::default() }
    }

    fn config_map_fields(&self) -> &'static [&'static str] {
        &[
            "sparkConfigMap",
            "hadoopConfigMap",
            "spark.kubernetes.hadoop.configMapName",
            "spark.kubernetes.executor.hadoopConfigMapName",
        ]
    }

    fn has_default_requests(&self) -> bool {
        true
    }

    fn pod_labels<'a>(&self, group: &'a GroupName, name: &'static str, mut labels: Labels<'a>) -> Arc<LabelSet> {
        labels.extend([
            ("spark-app-name", OWN_VALUE),
            ("spark-app-selector", OWN_VALUE),
            ("spark-role", spark_role(group)),
            ("sparkoperator.k8s.io/app-name", name),
            ("sparkoperator.k8s.io/launched-by-spark-operator", "true"),
            ("sparkoperator.k8s.io/submission-id", OWN_VALUE),
        ]);
        Arc::new(labels.into_iter().collect())
    }

    fn unpredictable_labels(&self) -> &'static [&'static str] {
        &["spark-exec-id", "spark-exec-resourceprofile-id", "spark-version"]
    }
}

impl SectionHook for SparkHook {
    fn section<'a>(&self, spec: &'a WorkloadSpec) -> Option<Section<'a>> {
        let spark = spec.spark.as_ref()?;
        Some(Section {
            field: "spec.spark",
            image: spark.image.as_deref(),
            head: Some(("driver", &spark.driver)),
            groups: std::slice::from_ref(&spark.executors),
            groups_field: GroupsField { path: "spec.spark.executors", is_list: false },
            why_not_elastic: Some("a Spark application has a fixed number of executors"),
        })
    }

    fn section_mut<'a>(&self, spec: &'a mut WorkloadSpec) -> Option<SectionMut<'a>> {
        let spark = spec.spark.as_mut()?;
        Some(SectionMut {
            image: &mut spark.image,
            head: Some(&mut spark.driver),
            groups: std::slice::from_mut(&mut spark.executors),
            words: &mut spark.arguments,
        })
    }

    fn command_line(&self, spec: &WorkloadSpec) -> Option<String> {
        let spark = spec.spark.as_ref()?;
        Some(shell_line(&[std::slice::from_ref(&spark.main), &spark.arguments].concat()))
    }

    fn set_command(&self, spec: &mut WorkloadSpec, words: &[String]) {
        let Some(spark) = &mut spec.spark else { return };
        spark.main = words.first().cloned().unwrap_or_default();
        spark.arguments = words.iter().skip(1).cloned().collect();
    }

    fn visit_texts(&self, spec: &WorkloadSpec, visit: &mut dyn FnMut(fmt::Arguments<'_>, &str)) {
        let Some(spark) = &spec.spark else { return };
        visit(format_args!("spec.spark.main"), &spark.main);
        for (index, argument) in spark.arguments.iter().enumerate() {
            visit(format_args!("spec.spark.arguments[{index}]"), argument);
        }
        for (key, value) in &spark.conf {
            visit(format_args!("spec.spark.conf[{key:?}]"), value);
        }
    }

    fn check_section(&self, spec: &WorkloadSpec, bad: &mut dyn FnMut(String, String)) {
        if spec.spark.as_ref().is_some_and(|spark| spark.main.trim().is_empty()) {
            bad("spec.spark.main".into(), "it is empty: set the application's file".into());
        }
    }

    fn section_labels<'a>(&self, spec: &'a WorkloadSpec, group: &GroupName) -> Labels<'a> {
        let prefix = format!("spark.kubernetes.{}.label.", spark_role(group));
        let properties = spec.spark.iter().flat_map(|spark| &spark.conf);
        properties.filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?, value.as_str()))).collect()
    }

    fn declared_ports(&self, spec: &WorkloadSpec, group: &GroupName, _has_metrics_port: bool) -> Vec<u16> {
        pod_rules::declared_ports(spark_role(group), |name| Some(spec.spark.as_ref()?.conf.get(name)?.as_str()))
    }

    fn has_unplanned_rules(&self, spec: &WorkloadSpec) -> bool {
        let Some(spark) = &spec.spark else { return false };
        spark.conf.keys().any(|name| pod_rules::is_rule(name))
    }
}

/// Returns a group's role, as in the names of Spark's properties.
fn spark_role(group: &GroupName) -> &'static str {
    if is_fixed(group) { "driver" } else { "executor" }
}

impl WorkloadSpec {
    /// Returns a Spark property, from the specification or from a `SparkApplication` manifest.
    pub fn spark_property(&self, name: &str) -> Option<String> {
        let own = self.spark.as_ref().and_then(|spark| spark.conf.get(name).cloned());
        own.or_else(|| self.manifest.as_ref()?.spark_property(name))
    }
}

impl NativeManifest {
    /// Returns a Spark property of the manifest.
    pub fn spark_property(&self, name: &str) -> Option<String> {
        let conf = self.object();
        Some(conf.get("spec")?.get("sparkConf")?.get(name)?.as_str()?.to_owned())
    }
}
