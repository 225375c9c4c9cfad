//! Tests of manifests that are easy to misread.

use super::*;
use crate::kubernetes::{NodeTraits, PRODUCT, Taint, first_unmet};

fn job_with(pod: Value) -> Value {
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": {"template": {"spec": pod}}})
}

fn first_group(object: &Value) -> GroupNeed {
    NativeManifest::new(object).gang().unwrap().groups[0].clone()
}

fn limits(object: &Value) -> Vec<(String, u32, u32)> {
    let spec = WorkloadSpec { manifest: Some(NativeManifest::new(object)), ..WorkloadSpec::default() };
    spec.elastic().map(|(group, least, most)| (group.to_string(), least, most)).collect()
}

fn completed(object: &Value, defaults: &str) -> (NativeManifest, Vec<String>) {
    let mut manifest = NativeManifest::new(object);
    let warnings = manifest.complete(defaults.parse().unwrap());
    (manifest, warnings.iter().map(ToString::to_string).collect())
}

#[test]
fn spark_properties_count_unless_a_field_overrides_them() {
    let mut object = spark();
    object["spec"]["driver"] = json!({"cores": 2});
    object["spec"]["executor"] = json!({});
    object["spec"]["sparkConf"] = json!({
        "spark.driver.cores": "8", "spark.driver.memory": "4g", "spark.driver.memoryOverhead": "1g",
        "spark.executor.instances": "4", "spark.executor.cores": "16", "spark.executor.memory": "100g",
        "spark.executor.memoryOverheadFactor": "0.2",
        "spark.executor.resource.gpu.amount": "8", "spark.executor.resource.gpu.vendor": "nvidia.com",
        "spark.kubernetes.executor.node.selector.nvidia.com/gpu.product": "NVIDIA-L4",
    });
    assert_eq!(asks(&object), ["driver x 1: 2000m 5120Mi 0 []", "executors x 4: 16000m 122880Mi 8000 [\"L4\"]"]);
}

#[test]
fn named_spark_container_keeps_its_devices() {
    let mut object = spark();
    let mut own = container("30", "30Gi", json!({"amd.com/gpu": 2}));
    own["name"] = json!("spark-kubernetes-executor");
    object["spec"]["sparkConf"] = json!({});
    object["spec"]["executor"] =
        json!({"memoryOverhead": "1g", "template": template(vec![container("500m", "1Gi", json!({})), own])});
    assert_eq!(asks(&object)[1], "executors x 1: 1500m 3072Mi 2000 [\"amd.com/gpu\"]");
}

#[test]
fn container_requests_override_pod_level_limits() {
    let containers = json!([{"name": "a", "resources": {"requests": {"cpu": "1"}}}]);
    let pod = json!({"containers": containers, "resources": {"limits": {"cpu": "64", "memory": "2Gi"}}});
    assert_eq!(asks(&job_with(pod)), ["workers x 1: 1000m 2048Mi 0 []"]);
}

#[test]
fn extended_resources_are_placed() {
    let object = job_with(json!({"containers": [container("1", "1Gi", json!({"google.com/tpu": 4, "rdma/ib": 2}))]}));
    assert_eq!(asks(&object), ["workers x 1: 1000m 1024Mi 4000 [\"google.com/tpu\"]"]);
    let taint = Taint { key: "google.com/tpu".into(), value: "present".into(), effect: "NoSchedule".into() };
    let node = NodeTraits { taints: vec![taint], ..NodeTraits::default() };
    let constraints = first_group(&object).constraints;
    assert_eq!(node.untolerated(constraints.as_deref()), None);
    assert_eq!(constraints.unwrap().counted().collect::<Vec<_>>(), [(&"rdma/ib".to_owned(), &2)]);
}

#[test]
fn model_selectors_follow_kubernetes_semantics() {
    let with = |expressions: &[(&str, &[&str])]| {
        let all = expressions
            .iter()
            .map(|(operator, values)| json!({"key": "nvidia.com/gpu.product", "operator": operator, "values": values}));
        let required = json!({"nodeSelectorTerms": [{"matchExpressions": all.collect::<Vec<_>>()}]});
        job_with(json!({
            "containers": [container("1", "1Gi", json!({"nvidia.com/gpu": 1}))],
            "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}},
        }))
    };
    assert_eq!(asks(&with(&[("In", &["Tesla-T4-SHARED"])])), ["workers x 1: 1000m 1024Mi 1 [\"T4\"]"]);
    assert!(!first_group(&with(&[("In", &["Tesla-T4", "NVIDIA-L4"])])).prefers_models());
    let without_t4 = with(&[("In", &["Tesla-T4", "NVIDIA-L4"]), ("NotIn", &["Tesla-T4"])]);
    assert_eq!(asks(&without_t4), ["workers x 1: 1000m 1024Mi 1000 [\"L4\"]"]);
    let constraints = first_group(&with(&[("NotIn", &["Tesla-T4"])])).constraints.unwrap();
    let admits = |product: &str| {
        let label = |key: &str| (key == PRODUCT).then_some(product);
        first_unmet(&constraints.selector, &constraints.terms, |wanted| wanted.allows_value(label(&wanted.key)))
            .is_none()
    };
    assert_eq!((admits("Tesla-T4"), admits("NVIDIA-L4")), (false, true));
}

#[test]
fn autoscaling_gives_the_limits_of_an_elastic_workload() {
    let mut ray = ray_job();
    assert_eq!(limits(&ray), []);
    ray["spec"]["rayClusterSpec"]["enableInTreeAutoscaling"] = json!(true);
    ray["spec"]["rayClusterSpec"]["workerGroupSpecs"][0]["minReplicas"] = json!(2);
    assert_eq!(limits(&ray), [("train".to_owned(), 2, 10), ("none".to_owned(), 1, 10)]);
    assert!(asks(&ray)[2].starts_with("wide x 4"), "replicas of several hosts keep their number");
    let mut spark = spark();
    spark["spec"]["dynamicAllocation"] = json!({"enabled": true, "minExecutors": 2, "maxExecutors": 5});
    assert_eq!(limits(&spark), [("executors".to_owned(), 2, 5)]);
}

#[test]
fn submitter_pod_replaces_http_and_sidecar_modes() {
    for mode in ["HTTPMode", "SidecarMode"] {
        let mut ray = ray_job();
        ray["spec"]["submissionMode"] = json!(mode);
        let (manifest, warnings) = completed(&ray, "cpu=1");
        assert_eq!(manifest.object()["spec"]["submissionMode"], "K8sJobMode");
        assert!(matches!(&warnings[..], [one] if one.contains(mode)), "{warnings:?}");
    }
}

#[test]
fn a_submitter_with_a_command_needs_no_entrypoint() {
    let mut ray = ray_job();
    ray["spec"]["entrypoint"] = Value::Null;
    ray["spec"]["submitterPodTemplate"] = template(vec![json!({"name": "s", "image": "i", "command": ["submit"]})]);
    assert_eq!(errors(&ray), Vec::<String>::new());
}

#[test]
fn pods_without_requests_get_the_defaults_in_their_manifest() {
    let containers = json!([{"name": "a", "resources": {"limits": {"memory": "3Gi"}}}]);
    let (manifest, warnings) = completed(&job_with(json!({"containers": containers})), "cpu=250m,memory=1Gi");
    assert_eq!(asks(&manifest.object()), ["workers x 1: 250m 3072Mi 0 []"]);
    assert_eq!(manifest.object()["spec"]["template"]["metadata"]["annotations"][DEFAULT_REQUESTS_ANNOTATION], "cpu");
    assert!(
        matches!(&warnings[..], [one] if one.starts_with("spec.template: ") && one.contains("cpu=0.25")),
        "{warnings:?}"
    );
}

#[test]
fn exported_job_drops_run_specific_fields() {
    let mut object = job();
    let labels = json!({"batch.kubernetes.io/controller-uid": "1", "job-name": "sweep", "team": "a"});
    object["spec"]["selector"] = json!({"matchLabels": {"batch.kubernetes.io/controller-uid": "1"}});
    object["spec"]["manualSelector"] = json!(false);
    object["spec"]["template"]["metadata"] = json!({"labels": labels});
    let spec = &completed(&object, "cpu=1").0.object()["spec"];
    assert!(spec["selector"].is_null() && spec["manualSelector"].is_null());
    assert_eq!(spec["template"]["metadata"]["labels"], json!({"team": "a"}));
}

#[test]
fn only_newly_accepted_manifests_need_level_3() {
    let level = |object: &Value| {
        let mut manifest = completed(object, "cpu=1").0;
        manifest.for_level_6().unwrap();
        manifest.for_level_2();
        record::level::of(&manifest)
    };
    let mut ray = ray_job();
    ray["spec"]["submissionMode"] = json!("SidecarMode");
    let without_requests = job_with(json!({"containers": [{"name": "a"}], "tolerations": [{"operator": "Exists"}]}));
    assert_eq!([&ray, &spark(), &without_requests].map(level), [0; 3]);
    ray["spec"]["submissionMode"] = json!("InteractiveMode");
    assert_eq!(level(&ray), 3);
}

#[test]
fn accepted_manifest_stays_valid_under_later_rules() {
    let mut half = job();
    half["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]["nvidia.com/gpu"] = json!(0.5);
    assert!(!errors(&half).is_empty());
    let stored = NativeManifest { text: half.to_string(), ..NativeManifest::new(&job()) };
    assert_eq!(stored.problems(), []);
}

#[test]
fn cloud_selectors_determine_gpu_model() {
    use crate::kubernetes::{EKS_GPU_NAME, GKE_ACCELERATOR, GKE_CLIENTS, GKE_PARTITION, GKE_SHARING, INSTANCE_TYPE};
    for (selector, gpu_milli, models) in [
        (json!({GKE_ACCELERATOR: "nvidia-h100-80gb"}), 1000, &["H100"][..]),
        (json!({EKS_GPU_NAME: "a100"}), 1000, &["A100-40GB", "A100-80GB"]),
        (json!({EKS_GPU_NAME: "a100", INSTANCE_TYPE: "p4de.24xlarge"}), 1000, &["A100-80GB"]),
        (json!({GKE_ACCELERATOR: "nvidia-l4", GKE_SHARING: "time-sharing", GKE_CLIENTS: "4"}), 250, &["L4"]),
        (json!({GKE_ACCELERATOR: "nvidia-tesla-a100", GKE_PARTITION: "1g.5gb"}), 1000, &["A100-40GB-MIG-1g.5gb"]),
        (json!({GKE_ACCELERATOR: "nvidia-z900"}), 1000, &[]),
        (json!({INSTANCE_TYPE: "g6f.large"}), 1000, &[]),
    ] {
        let containers = [container("1", "1Gi", json!({"nvidia.com/gpu": 1}))];
        let group = first_group(&job_with(json!({"containers": containers, "nodeSelector": selector})));
        let found: Vec<&str> = group.skus.iter().map(|sku| sku.as_str()).collect();
        assert_eq!((group.each.gpu_milli, &found[..]), (gpu_milli, models), "{selector}");
    }
}
