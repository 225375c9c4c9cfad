//! Tests of the objects for `spec.ray.job`.

use super::*;
use crate::runtime::layout::input::Guard;

fn laid_out(job: Value, code: Option<&str>) -> (Value, Value) {
    let mut order = ray();
    order.spec.ray.as_mut().unwrap().job = serde_json::from_value(job).unwrap();
    order.spec.code = code.map(str::to_owned);
    let guard = Guard { image: "guard".into(), address: "10.96.0.9:7710".parse().unwrap(), key: "00".repeat(32) };
    let made = lay_out_order(&order, &settings(), &nodes::on_gke(&order), Some(&guard), PodSecurity::Usual).unwrap();
    let input = serde_json::from_str(made.objects[0].object["data"]["job.json"].as_str().unwrap()).unwrap();
    (input, made.objects[1].object["spec"].clone())
}

#[test]
fn options_reach_the_submitter_without_a_shell() {
    let resources = json!({"licence": 0.5, "accelerator_type:H100": 0.001, "it's": 1});
    let job = json!({
        "runtimeEnv": r#"{"env_vars": {"A": "$(B)"}}"#, "metadata": {"owner": "ada"},
        "entrypointGpus": 0.5, "entrypointMemory": "1Gi", "entrypointResources": resources.to_string(),
    });
    let (input, spec) = laid_out(job, None);
    let request = json!({
        "entrypoint": "python train.py && echo \"$DONE\"", "runtime_env": {"env_vars": {"A": "$(B)"}},
        "metadata": {"owner": "ada"}, "entrypoint_num_gpus": 0.5, "entrypoint_memory": 1 << 30,
        "entrypoint_resources": resources,
    });
    assert_eq!(input, json!({"request": request, "packages": []}));
    let submitter = &spec["submitterPodTemplate"]["spec"];
    assert_eq!(submitter["containers"][0]["command"][1], "/etc/tidewater/ray_submitter.py");
    assert!(submitter["initContainers"].is_null());
    assert_eq!(spec["rayClusterSpec"]["workerGroupSpecs"][0]["rayStartParams"]["resources"], r#"'{"licence":1}'"#);
}

#[test]
fn only_the_submitter_fetches_packages() {
    let environment = json!({"working_dir": "gcs://w.zip", "py_modules": ["gcs://m.whl", "s3://bucket/n.zip"]});
    let (input, spec) = laid_out(json!({"runtimeEnv": environment.to_string()}), Some("sha256:00"));
    assert_eq!(input["packages"], json!(["m.whl", "w.zip"]));
    let submitter = &spec["submitterPodTemplate"]["spec"];
    assert_eq!(submitter["initContainers"][0]["name"], "tidewater-code");
    assert_eq!(submitter["initContainers"][0]["resources"], submitter["containers"][0]["resources"]);
    assert!(!spec["rayClusterSpec"].to_string().contains("tidewater-code"));
    let (_, spec) = laid_out(json!({}), Some("sha256:00"));
    assert!(spec["rayClusterSpec"].to_string().contains("tidewater-code"), "other code is for the members");
}
