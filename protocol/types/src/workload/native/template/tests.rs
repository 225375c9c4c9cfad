#![allow(clippy::unwrap_used)]

use serde_json::{Value, json};

use super::MAX_POD_TEMPLATE;
use crate::kubernetes::Toleration;
use crate::workload::WorkloadSpec;

const EFA: &str = "vpc.amazonaws.com/efa";

/// Returns a Ray workload with a template, whose head has 1 core and whose workers have 4.
fn ray(template: &Value) -> WorkloadSpec {
    let workers = json!([{"count": 2, "cpu": 4, "memory": "4Gi", "gpus": 8}]);
    let ray = json!({"entrypoint": "true", "head": {"cpu": 1, "memory": "1Gi"}, "workers": workers});
    serde_json::from_value(json!({"ray": ray, "podTemplate": template})).unwrap()
}

fn container(name: &str, cpu: &str, memory: &str) -> Value {
    json!({"name": name, "image": "i", "resources": {"limits": {"cpu": cpu, "memory": memory}}})
}

fn main_with(field: &str, value: Value) -> Value {
    json!({"spec": {"containers": [{"name": "main", field: value}]}})
}

#[test]
fn quota_counts_the_whole_pod() {
    let mut sidecar = container("proxy", "500m", "100Mi");
    sidecar["restartPolicy"] = json!("Always");
    let spec = ray(&json!({"spec": {
        "initContainers": [sidecar, container("fetch", "2", "64Mi")],
        "containers": [container("metrics", "100m", "28Mi")],
    }}));
    assert_eq!(spec.problems(), []);
    let gang = spec.gang();
    let each: Vec<_> =
        gang.iter().map(|need| (need.each.cpu_milli, need.each.memory_mib, need.each.gpu_milli)).collect();
    assert_eq!(each, [(2500, 1152, 0), (4600, 4224, 8000)]);
    assert_eq!(spec.main_resources(&gang[1].name).unwrap().cpu_milli, 4000);
}

#[test]
fn only_workers_need_the_main_containers_devices() {
    let spec = ray(&json!({"spec": {
        "nodeSelector": {"kubernetes.io/arch": "arm64"},
        "tolerations": [{"key": "team", "operator": "Exists"}],
        "containers": [{"name": "main", "resources": {"limits": {EFA: 4}}}],
    }}));
    let gang = spec.gang();
    let [head, workers] = [0, 1].map(|group| gang[group].constraints.clone().unwrap());
    assert_eq!((head.resources.get(EFA), workers.resources.get(EFA)), (None, Some(&4)));
    assert_eq!((head.tolerations.len(), head.selector[0].to_string()), (1, "kubernetes.io/arch=arm64".to_owned()));
    assert_eq!(workers.tolerations, [head.tolerations[0].clone(), Toleration::of_resource(EFA)]);
    assert_eq!(spec.constraints_of(&gang[1].name), Some(workers));
}

#[test]
fn forbidden_fields_get_one_error_each() {
    let with_gpu = |resource: &str| {
        let mut sidecar = container("side", "1", "1Gi");
        sidecar["resources"]["limits"][resource] = json!(1);
        json!({"spec": {"initContainers": [sidecar]}})
    };
    let many: Vec<Value> = (0..17).map(|i| container(&format!("c{i}"), "1", "1Gi")).collect();
    let cases = [
        (json!("text"), ""),
        (json!({"metadata": {"annotations": {"a": "x".repeat(MAX_POD_TEMPLATE)}}}), ""),
        (json!({"tolerations": []}), ".tolerations"),
        (json!({"metadata": {"name": "a"}}), ".metadata.name"),
        (
            json!({"metadata": {"labels": {"tidewater.dev/attempt": "a"}}}),
            r#".metadata.labels["tidewater.dev/attempt"]"#,
        ),
        (json!({"spec": []}), ".spec"),
        (json!({"spec": {"containers": many}}), ".spec"),
        (json!({"spec": {"nodeName": "n"}}), ".spec.nodeName"),
        (json!({"spec": {"restartPolicy": "Always"}}), ".spec.restartPolicy"),
        (json!({"spec": {"resources": {"limits": {"cpu": 64}}}}), ".spec.resources"),
        (json!({"spec": {"volumes": [{"name": "token-0"}, {"name": "token-ring"}]}}), ".spec.volumes[0].name"),
        (json!({"spec": {"containers": [{"name": "trainer"}]}}), ".spec.containers[0]"),
        (json!({"spec": {"containers": [{"name": "main"}, {"name": "main"}]}}), ".spec.containers[1].name"),
        (json!({"spec": {"containers": [{"name": "side", "image": "i"}]}}), ".spec.containers[0].resources"),
        (
            json!({"spec": {"initContainers": [container("tidewater-guard", "1", "1Gi")]}}),
            ".spec.initContainers[0].name",
        ),
        (with_gpu("nvidia.com/gpu"), r#".spec.initContainers[0].resources.limits["nvidia.com/gpu"]"#),
        (with_gpu("nvidia.com/mig-1g.10gb"), r#".spec.initContainers[0].resources.limits["nvidia.com/mig-1g.10gb"]"#),
        (with_gpu("amd.com/gpu"), r#".spec.initContainers[0].resources.limits["amd.com/gpu"]"#),
        (main_with("command", json!(["sh"])), ".spec.containers[0].command"),
        (main_with("resources", json!({"limits": {"cpu": 64}})), ".spec.containers[0].resources.limits.cpu"),
        (main_with("env", json!([{"name": "TIDEWATER_GUARD_KEY"}])), ".spec.containers[0].env[0].name"),
        (
            main_with("volumeMounts", json!([{"name": "v", "mountPath": "/tidewater/guard"}])),
            ".spec.containers[0].volumeMounts[0].mountPath",
        ),
    ];
    for (template, field) in cases {
        let fields: Vec<String> = ray(&template).problems().into_iter().map(|problem| problem.field).collect();
        assert_eq!(fields, [format!("spec.podTemplate{field}")]);
    }
}

#[test]
fn conflicts_with_the_workload_are_errors() {
    let main = json!({"name": "main", "env": [{"name": "A"}], "volumeMounts": [{"name": "v", "mountPath": "/data/"}]});
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "data", "readOnly": true}});
    let mut spec = ray(&json!({"spec": {"containers": [main, container("side", "1", "1Gi")], "volumes": [volume]}}));
    assert_eq!(spec.pod_template_conflicts(), []);
    spec.env.insert("A".into(), "1".into());
    spec.volumes.push("data:/data".parse().unwrap());
    spec.on_cluster_loss = crate::workload::OnClusterLoss::Failover;
    let conflicts = spec.pod_template_conflicts();
    let fields: Vec<&str> = conflicts.iter().filter_map(|problem| problem.field.rsplit('.').next()).collect();
    assert_eq!(fields, ["mountPath", "name", "readOnly", "command"]);
}

#[test]
fn writable_claims_pin_workload_unless_shared() {
    let with_mount = |read_only: bool| {
        let mut template = main_with("volumeMounts", json!([{"name": "v", "mountPath": "/v", "readOnly": read_only}]));
        template["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
        ray(&template)
    };
    assert!(!with_mount(true).writes_unshared_claim());
    let mut spec = with_mount(false);
    assert!(spec.writes_unshared_claim());
    spec.volumes.push("data:/data:shared".parse().unwrap());
    assert!(!spec.writes_unshared_claim());
}

#[test]
fn manifests_keep_their_own_templates() {
    let pod = json!({"spec": {"containers": [container("c", "1", "1Gi")]}});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": pod}});
    let spec = json!({"manifest": job, "podTemplate": {}, "volumes": [{"claim": "a", "mountPath": "/a"}]});
    let problems = serde_json::from_value::<WorkloadSpec>(spec).unwrap().problems();
    assert_eq!(problems.iter().map(|problem| &problem.field).collect::<Vec<_>>(), ["spec.volumes", "spec.podTemplate"]);
}
