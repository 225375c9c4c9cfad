//! Translates the topology annotations of Kueue and KAI. This happens on submission, so stored workloads never change
//! by them.

use serde_json::Value;

use super::native::is_device;
use super::{SpecError, TopologySpec, WorkloadSpec, field_path, is_default, pod_templates};
use crate::topology::is_level;

const REQUIRE: [&str; 2] = ["kueue.x-k8s.io/podset-required-topology", "kai.scheduler/topology-required-placement"];
const PREFER: [&str; 2] = ["kueue.x-k8s.io/podset-preferred-topology", "kai.scheduler/topology-preferred-placement"];
const SEGMENT_LEVEL: [&str; 2] =
    ["kueue.x-k8s.io/podset-slice-required-topology", "kai.scheduler/segment-topology-required-placement"];
const SEGMENT: [&str; 2] = ["kueue.x-k8s.io/podset-slice-size", "kai.scheduler/segment-size"];

/// An annotation that was found.
struct Found<'a> {
    /// The JSON pointer of its mapping.
    at: &'a str,
    key: &'static str,
    value: &'a str,
}

impl Found<'_> {
    fn warning(&self, problem: impl Into<String>) -> SpecError {
        SpecError { field: format!("{}[{:?}]", field_path("", self.at), self.key), problem: problem.into() }
    }
}

/// The mappings of annotations in the objects of a workload, with their JSON pointers.
struct Annotations {
    /// The mappings that count: those of confined pod templates, followed by those of the whole object.
    all: Vec<(String, Value)>,
    /// The mappings of templates that no topology confines, such as that of a head without GPUs.
    exempt: Vec<(String, Value)>,
}

fn matches<'a>(mappings: &'a [(String, Value)], keys: [&'static str; 2]) -> impl Iterator<Item = Found<'a>> {
    mappings.iter().flat_map(move |(at, mapping)| {
        keys.into_iter().filter_map(move |key| Some(Found { at, key, value: mapping[key].as_str()? }))
    })
}

/// The JSON pointer of the annotations that apply to all pods of an object.
const OF_OBJECT: &str = "/metadata/annotations";

fn has_devices(template: &Value) -> bool {
    let containers = template["spec"]["containers"].as_array().into_iter().flatten();
    let amounts = containers.flat_map(|own| ["limits", "requests"].map(|key| own["resources"][key].as_object()));
    let is_requested = |(name, amount): (&String, &Value)| is_device(name) && *amount != 0 && *amount != "0";
    amounts.flatten().flatten().any(is_requested) || template["spec"]["resourceClaims"].is_array()
}

impl Annotations {
    fn of(spec: &WorkloadSpec, source: &Value) -> Self {
        let mut templates = pod_templates(source);
        templates.retain(|pointer| !pointer.is_empty());
        let is_accelerated = |pointer: &String| source.pointer(pointer).is_some_and(has_devices);
        let any_is_accelerated = templates.iter().any(is_accelerated);
        let (confined, exempt): (Vec<_>, Vec<_>) = templates.iter().partition(|pointer| {
            let is_head = pointer.contains("/headGroupSpec/") || pointer.starts_with("/spec/driver/");
            if any_is_accelerated { is_accelerated(pointer) } else { !is_head }
        });
        let mapping = |template: &String| {
            let at = format!("{template}{OF_OBJECT}");
            let own = source.pointer(&at).cloned().unwrap_or_default();
            (at, own)
        };
        let [mut all, exempt] = [confined, exempt].map(|templates| Vec::from_iter(templates.into_iter().map(mapping)));
        let of_executors = "/spec/executor/annotations";
        all.extend(source.pointer(of_executors).map(|own| (of_executors.to_owned(), own.clone())));
        let objects =
            spec.manifest.iter().map(|own| own.object()).chain(spec.pod_template.iter().map(|own| own.object()));
        all.extend(objects.map(|object| (OF_OBJECT.into(), object["metadata"]["annotations"].clone())));
        Self { all, exempt }
    }

    /// Returns the annotations of the pod templates that a topology concerns.
    fn of_templates(&self) -> impl Iterator<Item = &(String, Value)> {
        self.all.iter().filter(|(at, _)| at != OF_OBJECT && at.ends_with(OF_OBJECT))
    }

    /// Returns true if only some of those templates have one of these annotations.
    fn is_partial(&self, keys: [&str; 2]) -> bool {
        let has = |(_, mapping): &(String, Value)| keys.iter().any(|key| mapping[key].is_string());
        let is_general = self.all.iter().any(|own| own.0 == OF_OBJECT && has(own));
        !is_general && self.of_templates().any(has) && !self.of_templates().all(has)
    }

    /// Returns the first of these annotations, and warns of those that contradict it.
    fn find(&self, keys: [&'static str; 2], warnings: &mut Vec<SpecError>) -> Option<Found<'_>> {
        let ignored = "it has no effect: a topology applies to the members with GPUs, or else to the workers";
        warnings.extend(matches(&self.exempt, keys).map(|found| found.warning(ignored)));
        let mut all = matches(&self.all, keys);
        let first = all.next()?;
        let problem = || format!("all members with GPUs share one topology, so {:?} applies instead", first.value);
        warnings.extend(all.filter(|other| other.value != first.value).map(|other| other.warning(problem())));
        Some(first)
    }
}

impl WorkloadSpec {
    /// Sets `placement.topology` from the annotations of its manifest or pod template. Returns a warning for each that
    /// is not followed. Earlier releases ran such jobs, so none is an error. `is_supported` is false below feature level 7.
    pub fn translate_topology(&mut self, is_supported: bool) -> Vec<SpecError> {
        let mut warnings = vec![];
        if (self.manifest.is_none() && self.pod_template.is_none()) || !is_default(&self.placement.topology) {
            return warnings;
        }
        let source = self.pod_source().unwrap_or_default();
        let annotations = Annotations::of(self, &source);
        let obstacle = match () {
            () if !is_supported => Some("it has no effect below feature level 7 (`tidewater upgrade finish`)"),
            // Other schedulers apply it to each replica.
            () if self.is_serving() => Some(
                "it has no effect on a workload that serves: to keep all its replicas together, put the object into \
                 a Workload, and set spec.placement.topology",
            ),
            () => None,
        };
        let [require, prefer, segment_level] = [REQUIRE, PREFER, SEGMENT_LEVEL].map(|keys| {
            let found = annotations.find(keys, &mut warnings)?;
            let invalid = (!is_level(found.value)).then_some("it has no effect: write the key of a label of nodes");
            let is_partial = annotations.is_partial(keys);
            let shifted = (is_partial && keys == SEGMENT_LEVEL).then_some(
                "it has no effect: segments divide all members with GPUs, so put it on each of their templates",
            );
            let Some(problem) = obstacle.or(invalid).or(shifted) else {
                warnings.extend(is_partial.then(|| found.warning("it applies to the members of other templates too")));
                return Some(found);
            };
            warnings.push(found.warning(problem));
            None
        });
        let level = |found: &Option<Found<'_>>| found.as_ref().map(|found| found.value.to_owned());
        let whole = TopologySpec { require: level(&require), prefer: level(&prefer), ..TopologySpec::default() };
        self.placement.topology = whole.clone();
        let size = annotations.find(SEGMENT, &mut warnings);
        let Some(found) = &segment_level else {
            let problem = "it has no effect without a required level for the segments";
            warnings.extend(size.filter(|_| obstacle.is_none()).map(|size| size.warning(problem)));
            return warnings;
        };
        let common = || {
            let mut sizes = annotations.of_templates().map(|(at, _)| parallelism(&source, at));
            let first = sizes.next()?;
            sizes.all(|other| other == first).then_some(first)?
        };
        let segment = size.map_or_else(common, |size| size.value.parse().ok());
        self.placement.topology = TopologySpec { segment, segment_level: level(&segment_level), ..whole.clone() };
        let problem =
            segment.map_or_else(|| Some(format!("set {} to a number", SEGMENT[0])), |size| self.segment_problem(size));
        if let Some(problem) = problem {
            warnings.push(found.warning(format!("it has no effect: {problem}")));
            self.placement.topology = whole;
        }
        warnings
    }
}

/// Returns Kueue's default size of a slice in a JobSet: that of the Job with these annotations.
fn parallelism(source: &Value, annotations: &str) -> Option<u32> {
    let job = annotations.strip_suffix("/template/metadata/annotations").filter(|_| source["kind"] == "JobSet")?;
    source.pointer(job)?["parallelism"].as_u64().unwrap_or(1).try_into().ok()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::workload::NativeManifest;

    fn translated(of_job: Value, of_pods: Value, is_supported: bool) -> (Value, Vec<String>) {
        let containers = json!([{"name": "c", "image": "i", "resources": {"limits": {"cpu": 1, "nvidia.com/gpu": 8}}}]);
        let template = json!({"metadata": {"annotations": of_pods}, "spec": {"containers": containers}});
        let metadata = json!({"name": "j", "annotations": of_job});
        let spec = json!({"completions": 4, "parallelism": 4, "template": template});
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec});
        let mut spec = WorkloadSpec { manifest: Some(NativeManifest::new(&job)), ..WorkloadSpec::default() };
        let warnings = spec.translate_topology(is_supported).iter().map(ToString::to_string).collect();
        (json!(spec.placement.topology), warnings)
    }

    #[test]
    fn annotations_of_kueue_and_kai_become_the_topology() {
        let expected = json!({"require": "x/block", "prefer": "x/rack", "segment": 2, "segmentLevel": "x/nvl"});
        for scheduler in 0..2 {
            let whole = json!({REQUIRE[scheduler]: "x/block", PREFER[scheduler]: "x/rack"});
            let segments = json!({SEGMENT_LEVEL[scheduler]: "x/nvl", SEGMENT[scheduler]: "2"});
            assert_eq!(translated(whole, segments, true), (expected.clone(), vec![]));
        }
    }

    #[test]
    fn annotation_of_one_pod_set_warns_about_others() {
        let job = |name: &str, gpus: u32, parallelism: u32, annotations: &Value| {
            let resources = json!({"limits": {"cpu": 1, "nvidia.com/gpu": gpus}});
            let pod = json!({"containers": [{"name": "c", "image": "i", "resources": resources}]});
            let template = json!({"metadata": {"annotations": annotations}, "spec": pod});
            let spec = json!({"parallelism": parallelism, "completions": parallelism, "template": template});
            json!({"name": name, "replicas": 1, "template": {"spec": spec}})
        };
        let [none, required, sliced] = [json!({}), json!({REQUIRE[0]: "a"}), json!({SEGMENT_LEVEL[0]: "a"})];
        for (gpus, of_leader, of_workers, topology, problem) in [
            (0, &required, &none, json!({}), "applies to the members with GPUs"),
            (8, &required, &none, json!({"require": "a"}), "other templates too"),
            (8, &none, &sliced, json!({}), "each of their templates"),
            (8, &sliced, &sliced, json!({}), "to a number"),
        ] {
            let jobs = json!({"replicatedJobs": [job("leader", gpus, 1, of_leader), job("w", 8, 3, of_workers)]});
            let set = json!({"apiVersion": "jobset.x-k8s.io/v1alpha2", "kind": "JobSet", "spec": jobs});
            let mut spec = WorkloadSpec { manifest: Some(NativeManifest::new(&set)), ..WorkloadSpec::default() };
            let warnings = spec.translate_topology(true);
            assert_eq!(json!(spec.placement.topology), topology);
            assert!(warnings.len() == 1 && warnings[0].problem.contains(problem), "{warnings:?}");
        }
    }

    #[test]
    fn annotation_that_is_not_followed_gets_a_warning() {
        for (of_job, of_pods, is_supported, topology, problem) in [
            (json!({}), json!({REQUIRE[0]: "a"}), false, json!({}), "feature level 7"),
            (json!({}), json!({REQUIRE[0]: "one rack"}), true, json!({}), "write the key"),
            (json!({REQUIRE[1]: "b"}), json!({REQUIRE[0]: "a"}), true, json!({"require": "a"}), "\"a\" applies"),
            (json!({}), json!({SEGMENT_LEVEL[0]: "a", SEGMENT[0]: "3"}), true, json!({}), "write a divisor"),
            (json!({}), json!({SEGMENT_LEVEL[0]: "a"}), true, json!({}), "to a number"),
            (json!({}), json!({SEGMENT[1]: "2"}), true, json!({}), "without a required level"),
        ] {
            let (found, warnings) = translated(of_job, of_pods, is_supported);
            assert!(found == topology && warnings.len() == 1 && warnings[0].contains(problem), "{found} {warnings:?}");
        }
    }
}
