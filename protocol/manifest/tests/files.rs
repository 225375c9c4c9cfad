//! Files with several objects, generated names, and positions of errors.

use std::collections::BTreeSet;

use manifest::{Context, Digests, Entry, Source, read_workloads};
use protocol::sku::Sku;

use super::{JOB, read};

const CONFIG_MAP: &str = "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: code}\ndata: {a.py: print(1)}\n";
const VOLUME: &str = "      volumes: [{name: v, configMap: {name: code, defaultMode: 0400}}]\n";
/// Continues [`JOB`] with a claim for two GPUs, and its template.
const CLAIM: &str = "      resourceClaims: [{name: gpus, resourceClaimTemplateName: two}]
---
apiVersion: resource.k8s.io/v1beta1
kind: ResourceClaimTemplate
metadata: {name: two}
spec: {spec: {devices: {requests: [{name: r, deviceClassName: gpu.nvidia.com, count: 2}]}}}
";

fn objects(entry: &Entry) -> Vec<&str> {
    entry.workload.spec.objects.iter().map(|object| object.name.as_str()).collect()
}

fn service(name: &str, selector: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec: {{clusterIP: None, selector: {selector}}}\n"
    )
}

pub fn in_workload(manifest: &str) -> String {
    let head = "apiVersion: tidewater.dev/v1\nkind: Workload\nmetadata: {name: w}\nspec:\n  manifest:\n";
    manifest.lines().fold(head.to_owned(), |text, line| format!("{text}    {line}\n"))
}

#[test]
fn job_includes_only_referenced_objects() {
    let other = JOB.replace("name: j", "name: k");
    let services = service("mine", "{job-name: j}") + &service("theirs", "{job-name: j, app: x}");
    let entries = read(format!("{JOB}{VOLUME}{CONFIG_MAP}{services}---\n{other}")).unwrap();
    assert_eq!((objects(&entries[0]), objects(&entries[1])), (vec!["code", "mine"], vec![]));
    let [warning] = &entries[0].warnings[..] else { panic!("{entries:?}") };
    assert!(warning.starts_with("m:23: Service \"theirs\" is not created: no job refers to it"), "{warning}");
}

#[test]
fn object_in_other_namespace_is_excluded() {
    let entries = read(format!("{JOB}{VOLUME}{}", CONFIG_MAP.replace("code}", "code, namespace: b}"))).unwrap();
    assert_eq!((objects(&entries[0]).len(), entries[0].warnings.len()), (0, 1));
}

#[test]
fn secret_data_is_never_stored_or_shown() {
    let secret = "---\napiVersion: v1\nkind: Secret\nmetadata: {name: s}\nstringData: {key: hunter2}\n";
    let entries = read(format!("{JOB}{secret}")).unwrap();
    assert!(entries[0].warnings[0].contains("kubectl create secret"));
    assert!(!format!("{entries:?}").contains("hunter2"));
}

#[test]
fn autoscaler_is_not_recommended_for_clusters() {
    let autoscaler = "---\napiVersion: autoscaling/v2\nkind: HorizontalPodAutoscaler\nmetadata: {name: a}\n";
    let warnings = &read(format!("{JOB}{autoscaler}")).unwrap()[0].warnings;
    assert!(warnings[0].contains("`kubectl scale` through the fleet"), "{warnings:?}");
}

#[test]
fn objects_are_limited_in_size_and_must_be_distinct() {
    let large = CONFIG_MAP.replace("print(1)", &"x".repeat(300_000));
    assert!(read(format!("{JOB}{VOLUME}{large}")).unwrap_err()[0].starts_with("m:1: its ConfigMaps and Services have"));
    assert!(read(format!("{JOB}{VOLUME}{CONFIG_MAP}{CONFIG_MAP}")).is_ok());
    let different = CONFIG_MAP.replace("(1)", "(2)");
    assert!(
        read(format!("{JOB}{CONFIG_MAP}{different}")).unwrap_err()[0].contains("another ConfigMap code is at m:12")
    );
}

#[test]
fn a_sweep_sends_its_config_map_once() {
    let job = format!("---\n{}{VOLUME}", JOB.replace("name: j", "generateName: sweep-"));
    let (mut entries, mut digests) = (read(job.repeat(200) + CONFIG_MAP).unwrap(), Digests::default());
    for Entry { workload, .. } in &mut entries {
        digests.send_once(workload.metadata.namespace.as_ref().unwrap(), &mut workload.spec.objects, |_| false);
    }
    assert_eq!(serde_json::to_string(&entries).unwrap().matches("print(1)").count(), 1);
    assert!(entries.iter().all(|entry| entry.workload.spec.objects[0].digest.len() == 64));
}

#[test]
fn generated_name_adds_suffix_within_length_limit() {
    let name = |prefix: &str| read(JOB.replace("name: j", prefix)).unwrap()[0].workload.metadata.name.to_string();
    assert!(matches!(name("generateName: pi-").strip_prefix("pi-"), Some(rest) if rest.len() == 5));
    assert_eq!(name(&format!("generateName: {}", "a".repeat(70))).len(), 63);
    assert_eq!(name("name: own, generateName: pi-"), "own");
    assert!(
        read(JOB.replace("name: j", "generateName: A_")).unwrap_err()[0].starts_with("m:3:12: metadata.generateName:")
    );
}

#[test]
fn leading_zero_means_octal_in_kubernetes_objects() {
    let job = format!("{JOB}{VOLUME}");
    for text in [in_workload(&job), job] {
        let spec = read(text).unwrap().remove(0).workload.spec;
        let manifest = spec.manifest.unwrap().object();
        assert_eq!(manifest["spec"]["template"]["spec"]["volumes"][0]["configMap"]["defaultMode"], 0o400);
    }
}

#[test]
fn invalid_kubernetes_manifest_reports_location() {
    let job = format!("{JOB}        env: [{{name: A, value: 1}}]\n");
    let error = "spec.template.spec.containers[0].env[0].value: Kubernetes needs text here: put the value in quotes";
    assert_eq!(read(job.clone()).unwrap_err(), [format!("m:11:25: {error}")]);
    assert_eq!(read(in_workload(&job)).unwrap_err(), [format!("m:16:29: spec.manifest.{error}")]);
    assert!(read(job.replace("name: j", "name: j, annotations: {tidewater.dev/validate: 'false'}")).is_ok());
}

#[test]
fn ray_pod_may_mount_kuberay_volume() {
    let pod = "{spec: {containers: [{name: c, image: ray, volumeMounts: [{name: ray-token, mountPath: /t}]}]}}";
    let spec = format!("{{entrypoint: x, rayClusterSpec: {{headGroupSpec: {{template: {pod}}}}}}}");
    read(format!("{{apiVersion: ray.io/v1, kind: RayJob, metadata: {{name: r}}, spec: {spec}}}")).unwrap();
}

#[test]
fn driver_and_fleet_models_are_known() {
    let fleet = BTreeSet::from(["NVIDIA L20", "Z9000"].map(Sku::from_driver));
    let model = |name: &str| {
        let text = format!(
            "apiVersion: tidewater.dev/v1\nkind: Workload\nmetadata: {{name: w}}\n\
             spec: {{batch: {{command: [x], groups: [{{cpu: 1, memory: 1Gi, gpus: 1, gpu: [{name}]}}]}}}}"
        );
        let context = Context { models: Some(&fleet), ..Context::default() };
        let entries = read_workloads(&[Source::new("m", None, text.into()).unwrap()], context).ok()?;
        Some(entries[0].workload.spec.gang()[0].skus[0].to_string())
    };
    for (written, meant) in [
        ("l20", "NVIDIA-L20"),
        ("Z9000", "Z9000"),
        ("NVIDIA RTX A5000", "NVIDIA-RTX-A5000"),
        ("NVIDIA-B300-SXM6-AC", "B300"),
        ("RTX PRO 6000 Blackwell", "RTX-PRO-6000"),
    ] {
        assert_eq!(model(written).as_deref(), Some(meant));
    }
    assert_eq!(model("Z9001"), None);
}

#[test]
fn claim_template_comes_with_its_job() {
    let entries = read(format!("{JOB}{CLAIM}")).unwrap();
    let spec = &entries[0].workload.spec;
    assert_eq!(spec.objects[0].object().unwrap()["apiVersion"], "resource.k8s.io/v1");
    assert_eq!(spec.gang()[0].each.gpu_milli, 2000);
    let alpha = read(format!("{JOB}{CLAIM}").replace("v1beta1", "v1alpha3")).unwrap();
    assert!(alpha[0].warnings[0].contains("write it for resource.k8s.io/v1"), "{alpha:?}");
}

#[test]
fn error_names_the_claim_template() {
    let errors = read(format!("{JOB}{CLAIM}").replace("count: 2", "adminAccess: true")).unwrap_err();
    let field = "ResourceClaimTemplate two: spec.spec.devices.requests[0].exactly.adminAccess";
    assert!(errors.len() == 1 && errors[0].contains(field), "{errors:?}");
}
