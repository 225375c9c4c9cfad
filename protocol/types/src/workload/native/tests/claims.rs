//! Tests of resource claims and their templates.

use super::rules::{job_with, plain_ray, rules, shown, workload};
use super::*;

const H100: &str = "device.attributes['gpu.nvidia.com'].productName == 'NVIDIA H100 80GB HBM3'";
const SMALL: &str = "device.attributes['gpu.nvidia.com'].profile == '1g.10gb'";

fn claims() -> Value {
    json!({"resourceClaims": [{"name": "devices", "resourceClaimTemplateName": "t"}]})
}

fn objects(requests: &[Value]) -> Value {
    json!([{"kind": "ResourceClaimTemplate", "metadata": {"name": "t"}, "spec": {"spec": {"devices": {"requests": requests}}}}])
}

fn two_of(class: &str, expressions: &[&str]) -> Value {
    let selectors: Vec<_> = expressions.iter().map(|text| json!({"cel": {"expression": text}})).collect();
    json!({"name": "r", "exactly": {"deviceClassName": class, "count": 2, "selectors": selectors}})
}

fn requesting(requests: &[Value]) -> WorkloadSpec {
    workload(json!({"manifest": job_with(claims()), "objects": objects(requests)}))
}

#[test]
fn cluster_must_have_other_claims_and_templates() {
    let mut fields = claims();
    fields["resourceClaims"].as_array_mut().unwrap().push(json!({"name": "shared", "resourceClaimName": "c"}));
    let spec = workload(json!({"manifest": job_with(fields)}));
    assert_eq!(shown(&rules(&spec, 0).objects), "ResourceClaim c; ResourceClaimTemplate t");
    assert!(spec.features().resource_claims);
    assert!(shown(&spec.manifest.unwrap().for_level_6().unwrap_err()).contains("tidewater upgrade finish"));
}

#[test]
fn requests_become_counted_devices() {
    let spec = requesting(&[two_of("nic", &[]), two_of("nic", &[])]);
    assert_eq!(json!(rules(&spec, 0).resources), json!({"deviceclass.resource.kubernetes.io/nic": 4}));
    assert_eq!(shown(&rules(&spec, 0).objects), "DeviceClass nic");
    assert!(!spec.has_unplanned_rules() && !spec.claims_gpus(&spec.gang()[0].name));
    assert!(requesting(&[two_of("nic", &["true"])]).has_unplanned_rules());
}

#[test]
fn claimed_gpus_count_for_quota() {
    let h100 = Sku::from_driver("H100");
    let listed = "device.attributes[\"gpu.nvidia.com\"].productName in ['NVIDIA H100 80GB HBM3', 'NVIDIA L4']";
    for (request, models) in [
        (two_of("gpu.nvidia.com", &[]), vec![]),
        (two_of("gpu.nvidia.com", &[listed, H100]), vec![h100.clone()]),
        (two_of("mig.nvidia.com", &[&format!("{H100} &&\n{SMALL}")]), vec![h100.slice("1g.10gb")]),
    ] {
        let spec = requesting(&[request]);
        let group = spec.gang().remove(0);
        assert_eq!(spec.pod_rule_problems(), []);
        assert_eq!((group.each.gpu_milli, group.skus), (2000, models));
        assert!(spec.claims_gpus(&group.name) && !spec.has_unplanned_rules());
    }
}

#[test]
fn uncountable_requests_are_rejected() {
    let gpus = |expression: String| vec![two_of("gpu.nvidia.com", &[&expression])];
    for (requests, expected) in [
        (vec![json!({"exactly": {"deviceClassName": "gpu.nvidia.com", "allocationMode": "All"}})], "ExactCount"),
        (vec![json!({"exactly": {"deviceClassName": "nic", "adminAccess": true}})], "adminAccess"),
        (vec![json!({"firstAvailable": [{"deviceClassName": "gpu.nvidia.com"}]})], "alternatives"),
        (vec![json!({"deviceClassName": "nic"})], "set either exactly"),
        (vec![two_of("mig.nvidia.com", &[H100])], "size of its MIG slices"),
        (vec![two_of("mig.nvidia.com", &[SMALL])], "model of its GPUs"),
        (gpus(format!("{H100} && false || true")), "model of its GPUs"),
        (gpus(format!("!(true && {H100} && true)")), "model of its GPUs"),
        (vec![two_of("gpu.nvidia.com", &[]), two_of("mig.nvidia.com", &[H100, SMALL])], "one kind of GPU"),
        (vec![two_of("nic", &[]); 33], "at most 32"),
        (vec![two_of("nic", &["true"; 33])], "at most 32"),
    ] {
        let problems = requesting(&requests).pod_rule_problems();
        assert!(problems.len() == 1 && shown(&problems).contains(expected), "{expected}: {problems:?}");
    }
}

#[test]
fn gpus_are_requested_in_one_place() {
    let objects = objects(&[two_of("gpu.nvidia.com", &[])]);
    let mut fields = claims();
    fields["containers"] = json!([container("1", "1Gi", json!({"nvidia.com/gpu": 1}))]);
    let job = workload(json!({"manifest": job_with(fields), "objects": objects}));
    assert!(shown(&job.pod_rule_problems()).contains("keep one of them"));
    let ray = workload(json!({"ray": plain_ray(), "podTemplate": {"spec": claims()}, "objects": objects}));
    assert!(shown(&ray.pod_rule_problems()).contains("set its gpus"));
}

#[test]
fn claims_of_pod_template_are_for_workers() {
    let objects = objects(&[two_of("nic", &[])]);
    let spec = workload(json!({"ray": plain_ray(), "podTemplate": {"spec": claims()}, "objects": objects}));
    assert_eq!([0, 1].map(|group| shown(&rules(&spec, group).objects)), ["", "DeviceClass nic"]);
}
