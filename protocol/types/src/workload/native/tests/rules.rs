//! Tests of the scheduling rules and labels of pods.

use super::*;
use crate::kubernetes::{LabelRequirement, OWN_VALUE, PodConstraints, PodRules, first_unmet};
use crate::workload::native::rules::REQUIRED;

pub(super) fn workload(spec: Value) -> WorkloadSpec {
    let mut spec: WorkloadSpec = serde_json::from_value(spec).unwrap();
    let has_unplanned_rules = spec.read_pods(&WorkloadName::new("sweep").unwrap());
    assert_eq!(has_unplanned_rules, spec.has_unplanned_rules());
    assert_eq!(spec.problems(), []);
    spec
}

/// Returns a Job whose pods have these fields, and the label `app=train`.
pub(super) fn job_with(fields: Value) -> Value {
    let mut job = job();
    let template = &mut job["spec"]["template"];
    template["metadata"] = json!({"labels": {"app": "train"}});
    template["spec"].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    job
}

fn pod(fields: Value) -> WorkloadSpec {
    workload(json!({"manifest": job_with(fields)}))
}

pub(super) fn plain_ray() -> Value {
    json!({"entrypoint": "true", "head": {"cpu": 1, "memory": "1Gi"}, "workers": [{"cpu": 1, "memory": "1Gi"}]})
}

fn constraints(spec: &WorkloadSpec, group: usize) -> PodConstraints {
    assert_eq!(spec.pod_rule_problems(), []);
    spec.gang()[group].constraints.as_deref().cloned().unwrap_or_default()
}

pub(super) fn rules(spec: &WorkloadSpec, group: usize) -> PodRules {
    *constraints(spec, group).rules.unwrap_or_default()
}

pub(super) fn shown<T: ToString>(all: &[T]) -> String {
    all.iter().map(T::to_string).collect::<Vec<_>>().join("; ")
}

fn selector(conditions: &Option<Vec<LabelRequirement>>) -> String {
    shown(conditions.as_ref().unwrap())
}

fn ports(spec: &WorkloadSpec, group: usize) -> Vec<u16> {
    rules(spec, group).host_ports.iter().map(|port| port.port).collect()
}

fn label(spec: &WorkloadSpec, group: usize, key: &str) -> String {
    spec.labels_of(&spec.gang()[group].name).unwrap().get(key).cloned().unwrap_or_default()
}

fn node_terms(terms: Value) -> Value {
    json!({"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}}})
}

fn apart(mut term: Value) -> Value {
    term["topologyKey"] = json!("rack");
    json!({"affinity": {"podAntiAffinity": {REQUIRED: [term]}}})
}

fn apart_by(key: &str) -> Value {
    apart(json!({"labelSelector": {}, "matchLabelKeys": [key]}))
}

fn claim_volume(name: &str) -> Value {
    json!({"name": name, "persistentVolumeClaim": {"claimName": name}})
}

#[test]
fn plain_pod_has_no_rules() {
    let spec = pod(json!({"volumes": [{"name": "v", "emptyDir": {}}]}));
    assert_eq!(spec.gang()[0].constraints, None);
    assert!(!spec.has_unplanned_rules());
    assert_eq!([label(&spec, 0, "app"), label(&spec, 0, "job-name")], ["train", OWN_NAME]);
}

#[test]
fn node_affinity_reads_any_label_and_name() {
    let term = json!({
        "matchExpressions": [{"key": "disk", "operator": "Exists"}],
        "matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": ["a"]}],
    });
    let terms = constraints(&pod(node_terms(json!([{}, term]))), 0).terms;
    assert_eq!(terms.iter().map(|term| shown(term)).collect::<Vec<_>>(), ["disk; node name notin (a)"]);
}

#[test]
fn empty_term_matches_no_node() {
    let pod = constraints(&pod(node_terms(json!([{}]))), 0);
    assert!(first_unmet(&pod.selector, &pod.terms, |wanted| wanted.allows_value(None)).is_some());
}

#[test]
fn storage_and_huge_pages_add_up_as_requests() {
    let main =
        json!({"requests": {"ephemeral-storage": 100}, "limits": {"ephemeral-storage": 900, "hugepages-2Mi": "2Mi"}});
    let limit = |bytes: u32| json!({"limits": {"ephemeral-storage": bytes}});
    let spec = pod(json!({
        "containers": [{"resources": main}],
        "initContainers": [{"restartPolicy": "Always", "resources": limit(10)}, {"resources": limit(200)}],
        "resources": {"limits": {"hugepages-1Gi": "1Gi"}},
    }));
    let expected = json!({"ephemeral-storage": 210, "hugepages-1Gi": 1 << 30, "hugepages-2Mi": 2 << 20});
    assert_eq!(json!(rules(&spec, 0).resources), expected);
    assert_eq!(PodConstraints { rules: None, ..constraints(&spec, 0) }, PodConstraints::default());
}

#[test]
fn runtime_class_replaces_stated_overhead() {
    let spec = pod(json!({"runtimeClassName": "kata", "overhead": {"cpu": "250m"}}));
    assert_eq!(spec.gang()[0].each.cpu_milli, 500);
    assert_eq!(shown(&rules(&spec, 0).objects), "RuntimeClass kata");
}

#[test]
fn running_containers_take_host_ports() {
    let bound = |port: u16| json!({"containerPort": port, "hostPort": port, "hostIP": "0.0.0.0"});
    let mut fields = json!({
        "containers": [{"ports": [bound(1), {"containerPort": 2}]}],
        "initContainers": [{"ports": [bound(3)]}, {"restartPolicy": "Always", "ports": [bound(4)]}],
    });
    assert_eq!(ports(&pod(fields.clone()), 0), [1, 4]);
    assert_eq!(rules(&pod(fields.clone()), 0).host_ports[0].ip, None);
    fields["hostNetwork"] = json!(true);
    assert_eq!(ports(&pod(fields), 0), [1, 2, 4]);
}

#[test]
fn volumes_become_objects_and_disks() {
    let ephemeral = json!({"ephemeral": {"volumeClaimTemplate": {"spec": {}}}});
    let volumes = json!([
        claim_volume("data"), claim_volume("data"), ephemeral, ephemeral,
        {"gcePersistentDisk": {"pdName": "a", "readOnly": true}},
        {"awsElasticBlockStore": {"volumeID": "b", "readOnly": true}},
    ]);
    let rules = rules(&pod(json!({"volumes": volumes})), 0);
    assert_eq!(shown(&rules.objects), "PersistentVolumeClaim data; the default StorageClass; the default StorageClass");
    let disks: Vec<_> = rules.disks.iter().map(|disk| (disk.id.as_str(), disk.is_shareable)).collect();
    assert_eq!(disks, [("awsElasticBlockStore b", false), ("gcePersistentDisk a", true)]);
}

#[test]
fn label_keys_take_the_pods_values() {
    let keys = ["job-name", "missing", "tidewater.dev/group", "tidewater.dev/workload"];
    let spec = pod(apart(json!({"labelSelector": {}, "matchLabelKeys": keys, "mismatchLabelKeys": ["app"]})));
    assert_eq!(
        selector(&rules(&spec, 0).anti_affinity[0].selector),
        "tidewater.dev/attempt=<own>; tidewater.dev/group=workers; tidewater.dev/attempt=<own>; app notin (train)"
    );
    assert!(!spec.has_unplanned_rules());
}

#[test]
fn only_hard_spread_is_read() {
    let spread =
        |action| json!({"topologyKey": "rack", "maxSkew": 2, "whenUnsatisfiable": action, "nodeTaintsPolicy": "Honor"});
    let spec = pod(json!({"topologySpreadConstraints": [spread("ScheduleAnyway"), spread("DoNotSchedule")]}));
    let expected = json!([{
        "topologyKey": "rack", "selector": null, "maxSkew": 2, "minDomains": 1,
        "ignoresNodeAffinity": false, "honorsTaints": true,
    }]);
    assert_eq!(json!(rules(&spec, 0).spread), expected);
}

#[test]
fn completion_index_is_left_to_the_scheduler() {
    let fields = apart_by("batch.kubernetes.io/job-completion-index");
    let batch = json!({"command": ["true"], "groups": [{"cpu": 1, "memory": "1Gi"}]});
    for spec in [workload(json!({"batch": batch, "podTemplate": {"spec": fields}})), pod(fields)] {
        assert_eq!(spec.gang()[0].constraints, None);
        assert!(spec.has_unplanned_rules());
    }
}

#[test]
fn job_that_selects_its_name_selects_its_attempt() {
    for (name, expected) in [("sweep", "tidewater.dev/attempt=<own>"), ("other", "job-name=other")] {
        let mut job = job_with(apart(json!({"labelSelector": {"matchLabels": {"job-name": name}}})));
        job["metadata"] = json!({});
        let spec = workload(json!({"manifest": job}));
        assert_eq!(spec.features().run_policy, name == "sweep");
        assert_eq!(selector(&rules(&spec, 0).anti_affinity[0].selector), expected);
        assert_eq!(label(&spec, 0, "job-name"), OWN_NAME);
        assert!(!spec.has_unplanned_rules());
    }
}

#[test]
fn jobs_of_a_sweep_have_equal_gangs() {
    let mut fields = apart_by("job-name");
    fields["subdomain"] = json!("peers");
    let first = pod(fields);
    let mut second = first.clone();
    second.read_pods(&WorkloadName::new("second").unwrap());
    assert_eq!(first, second);
}

#[test]
fn kuberay_adds_labels_and_a_port() {
    let mut job = ray_job();
    job["spec"]["rayClusterSpec"]["headGroupSpec"]["template"]["spec"]["hostNetwork"] = json!(true);
    let spec = workload(json!({"manifest": job}));
    assert_eq!([ports(&spec, 0), ports(&spec, 1)], [vec![8080], vec![]]);
    assert_eq!([0, 1].map(|group| label(&spec, group, "ray.io/group")), ["headgroup", "train"]);
}

#[test]
fn spark_combines_fields_templates_and_properties() {
    let mut application = spark();
    let option = |name: &str| format!("spark.kubernetes.executor.volumes.persistentVolumeClaim.{name}");
    application["spec"]["sparkConf"] = json!({
        "spark.kubernetes.node.selector.disk": "hdd", "spark.kubernetes.executor.node.selector.disk": "ssd",
        "spark.kubernetes.executor.label.team": "etl", "spark.ui.port": "4050",
        option("a.options.claimName"): "OnDemand", option("a.options.storageClass"): "fast",
        option("b.options.claimName"): "input",
    });
    application["spec"]["volumes"] = json!([claim_volume("logs"), claim_volume("unused")]);
    application["spec"]["driver"] = json!({
        "hostNetwork": true, "volumeMounts": [{"name": "logs"}], "template": {"spec": apart_by("spark-role")},
    });
    let spec = workload(json!({"manifest": application}));
    assert_eq!([0, 1].map(|group| shown(&constraints(&spec, group).selector)), ["disk=hdd", "disk=ssd"]);
    assert_eq!(shown(&rules(&spec, 0).objects), "PersistentVolumeClaim logs");
    assert_eq!(shown(&rules(&spec, 1).objects), "PersistentVolumeClaim input; StorageClass fast");
    assert_eq!(ports(&spec, 0), [4050, 7078, 7079]);
    assert_eq!(selector(&rules(&spec, 0).anti_affinity[0].selector), "spark-role=driver");
    assert_eq!(label(&spec, 1, "team"), "etl");
}

#[test]
fn pod_template_is_resolved_for_each_group() {
    let mut template = json!({"metadata": {"labels": {"app": "train"}}, "spec": apart_by("ray.io/node-type")});
    template["spec"]["hostNetwork"] = json!(true);
    let volumes = json!([{"claim": "data", "mountPath": "/data"}]);
    let spec = workload(json!({"ray": plain_ray(), "podTemplate": template, "volumes": volumes}));
    for (group, role) in ["head", "worker"].into_iter().enumerate() {
        assert_eq!(selector(&rules(&spec, group).anti_affinity[0].selector), format!("ray.io/node-type={role}"));
        assert_eq!(shown(&rules(&spec, group).objects), "PersistentVolumeClaim data");
        assert_eq!(ports(&spec, group), [8080]);
        assert_eq!(label(&spec, group, "app"), "train");
    }
    assert!(!spec.has_unplanned_rules());
}

#[test]
fn level_6_leaves_new_rules_unplanned() {
    for (fields, is_unplanned) in [
        (json!({"nodeSelector": {"kubernetes.io/arch": "arm64"}, "tolerations": [{"key": "a"}]}), false),
        (json!({"nodeSelector": {"disk": "ssd"}}), true),
        (json!({"nodeSelector": {"karpenter.k8s.aws/instance-gpu-name": "l4"}}), true),
        (node_terms(json!([{}])), true),
        (apart(json!({"labelSelector": {"matchLabels": {"job-name": "sweep"}}})), true),
    ] {
        let mut spec = pod(fields.clone());
        spec.manifest.as_mut().unwrap().for_level_6().unwrap();
        assert!(record::level::of(&spec) <= 6, "{fields}");
        assert_eq!(spec.run_policy(), None);
        assert_eq!(label(&spec, 0, "job-name"), OWN_VALUE);
        assert_eq!(spec.gang()[0].constraints.is_none(), is_unplanned, "{fields}");
        assert_eq!(spec.has_unplanned_rules(), is_unplanned, "{fields}");
    }
}

/// Asserts that a Job stays readable, and that its submission has this one error.
fn assert_rejected(fields: Value, expected: &str) {
    let problems = pod(fields).pod_rule_problems();
    assert!(problems.len() == 1 && shown(&problems).contains(expected), "{expected}: {problems:?}");
}

#[test]
fn invalid_rule_gets_one_error() {
    let greater = json!([{"key": "a", "operator": "Gt", "values": ["x"]}]);
    assert_rejected(node_terms(json!([{"matchExpressions": greater}])), "values: Gt compares numbers");
    assert_rejected(node_terms(json!([{"matchFields": greater}])), "matchFields[0]: write the key");
    assert_rejected(apart(json!({"labelSelector": {"matchExpressions": greater}})), "operator: write In");
    assert_rejected(apart(json!({"labelSelector": {"matchLabels": {"a": OWN_VALUE}}})), "not a valid label");
    assert_rejected(apart(json!({"matchLabelKeys": ["a", "b"]})), "add labelSelector");
    assert_rejected(json!({"affinity": {"podAffinity": {REQUIRED: [{}]}}}), "topologyKey: it is missing");
    assert_rejected(json!({"topologySpreadConstraints": [{}]}), "whenUnsatisfiable: it is missing");
    assert_rejected(json!({"containers": [{"ports": [{"hostPort": 70000}]}]}), "hostPort: write a port");
    assert_rejected(json!({"volumes": [claim_volume("")]}), "claimName: it is missing");
}

#[test]
fn numbers_of_rules_are_limited() {
    let check = |max: usize, entry: &dyn Fn(usize) -> Value, fields: &dyn Fn(Value) -> Value| {
        assert_eq!(pod(fields((1..=max).map(entry).collect())).pod_rule_problems(), []);
        assert_rejected(fields((1..=max + 1).map(entry).collect()), &format!("at most {max} are allowed"));
    };
    let exists = |_| json!({"key": "a", "operator": "Exists"});
    check(1024, &|n| json!({"matchExpressions": [exists(n)]}), &node_terms);
    check(1024, &exists, &|all| node_terms(json!([{"matchExpressions": all}])));
    check(1024, &exists, &|all| apart(json!({"labelSelector": {"matchExpressions": all}})));
    check(1024, &|n| json!({"hostPort": n}), &|all| json!({"containers": [{"ports": all}]}));
    check(1024, &|n| claim_volume(&n.to_string()), &|all| json!({"volumes": all}));
    check(64, &|_| json!({"topologyKey": "a"}), &|all| json!({"affinity": {"podAffinity": {REQUIRED: all}}}));
    check(64, &|_| json!({"whenUnsatisfiable": "ScheduleAnyway"}), &|all| json!({"topologySpreadConstraints": all}));
    check(64, &|n| json!({"name": n.to_string(), "resourceClaimName": "c"}), &|all| json!({"resourceClaims": all}));
}
