//! Tests of launchers, volumes, shared memory and pod templates.

use serde_json::json;

use super::*;
use crate::runtime::layout::input::Guard;

const EFA: &str = "vpc.amazonaws.com/efa";

fn trainer(gpus: u32) -> Value {
    batch(json!([{"name": "w", "count": 2, "cpu": 4, "memory": "64Gi", "gpus": gpus}]), json!({}))
}

fn ray() -> Value {
    let workers = json!([{"name": "w", "cpu": 4, "memory": "8Gi"}]);
    json!({"ray": {"image": "i", "entrypoint": "true", "head": {"cpu": 1, "memory": "2Gi"}, "workers": workers}})
}

fn spark() -> Value {
    let executors = json!({"name": "w", "cpu": 4, "memory": "10Gi"});
    json!({"spark": {"image": "i", "main": "m.py", "driver": {"cpu": 1, "memory": "2Gi"}, "executors": executors}})
}

fn with(mut spec: Value, field: &str, value: Value) -> Value {
    spec[field] = value;
    spec
}

/// Lays out a workload with guards available, and with all members on one node.
fn laid_out(spec: Value) -> Manifests {
    let gang = serde_json::from_value::<WorkloadSpec>(spec.clone()).unwrap().gang();
    let nodes: Vec<[(&str, u32); 1]> = gang.iter().map(|need| [("n1", need.count)]).collect();
    let places: Vec<_> = gang.iter().zip(&nodes).map(|(need, nodes)| (need.name.as_str(), &nodes[..])).collect();
    let order = order("ddp", spec, &places);
    assert_eq!((order.spec.problems(), order.spec.pod_template_conflicts()), (vec![], vec![]));
    let guard = Guard { image: "guard".into(), address: ([10, 0, 0, 1], 1).into(), key: "00".into() };
    lay_out_order(&order, &settings(), &submitted_by(SparkSubmitter::Operator), Some(&guard), PodSecurity::Usual)
        .unwrap()
}

/// Returns the specification of a pod of each group.
fn pods(spec: Value) -> Vec<Value> {
    laid_out(spec).samples.into_iter().map(|mut pod| pod.object["spec"].take()).collect()
}

fn named<'v>(entries: &'v Value, name: &str) -> &'v Value {
    entries.as_array().into_iter().flatten().find(|entry| entry["name"] == name).unwrap_or(&Value::Null)
}

fn mounts(pod: &Value) -> Vec<&str> {
    let all = pod["containers"][0]["volumeMounts"].as_array().into_iter().flatten();
    all.filter_map(|mount| mount["mountPath"].as_str()).collect()
}

fn sidecar() -> Value {
    json!({"name": "proxy", "image": "p", "command": ["proxy"], "resources": {"limits": {"cpu": 1, "memory": "1Gi"}}})
}

#[test]
fn torch_members_share_one_rendezvous() {
    let groups = json!([{"name": "a", "count": 2, "cpu": 1, "memory": "1Gi", "gpus": 8}, {"name": "b", "cpu": 1, "memory": "1Gi", "gpus": 4}]);
    let mut spec = batch(groups, json!({"LOCAL_RANK": "3", "PET_NNODES": "1"}));
    spec["batch"]["launcher"] = json!("torch");
    let pods = pods(spec);
    let [first, last] = [0, 1].map(|group| &pods[group]["containers"][0]["env"]);
    let values = |name| [first, last].map(|env| named(env, name)["value"].as_str().unwrap_or_default());
    assert_eq!((values("PET_NNODES"), values("PET_NPROC_PER_NODE")), (["3", "3"], ["8", "4"]));
    assert!(named(first, "PET_NODE_RANK")["valueFrom"].is_object());
    assert_eq!((values("PET_NODE_RANK")[1], values("TIDEWATER_MEMBER")), ("2", ["a-$(PET_NODE_RANK)", "b-0"]));
    assert_eq!(values("PET_RDZV_ENDPOINT"), [format!("{}:29500", values("MASTER_ADDR")[0]).as_str(); 2]);
    assert!(named(first, "LOCAL_RANK").is_null() && named(first, "RANK").is_null());
}

#[test]
fn gpu_members_and_ray_nodes_get_shared_memory() {
    let sizes = |spec| -> Vec<Value> {
        pods(spec).iter().map(|pod| named(&pod["volumes"], "tidewater-shm")["emptyDir"]["sizeLimit"].clone()).collect()
    };
    assert_eq!(sizes(trainer(8)), ["65536Mi"]);
    assert_eq!(sizes(ray()), ["2048Mi", "8192Mi"]);
    assert_eq!(sizes(trainer(0)), [Value::Null]);
    let main = json!({"name": "main", "volumeMounts": [{"name": "own", "mountPath": "/dev/shm/"}]});
    let own = json!({"spec": {"containers": [main], "volumes": [{"name": "own", "emptyDir": {}}]}});
    assert_eq!(sizes(with(trainer(8), "podTemplate", own)), [Value::Null]);
}

#[test]
fn all_frameworks_mount_each_claim_once() {
    let volumes = json!([
        {"claim": "data", "mountPath": "/data", "readOnly": true},
        {"claim": "runs", "mountPath": "/base", "readOnly": true, "subPath": "base"},
        {"claim": "runs", "mountPath": "/out"},
    ]);
    for pod in [trainer(0), ray(), spark()].into_iter().flat_map(|spec| pods(with(spec, "volumes", volumes.clone()))) {
        assert_eq!(mounts(&pod)[..3], ["/data", "/base", "/out"]);
        let base = json!({"name": "tidewater-volume-1", "mountPath": "/base", "readOnly": true, "subPath": "base"});
        assert_eq!(pod["containers"][0]["volumeMounts"][1], base);
        let claims = pod["volumes"].as_array().unwrap().iter().filter_map(|volume| volume.get("persistentVolumeClaim"));
        let expected = json!([{"claimName": "data", "readOnly": true}, {"claimName": "runs", "readOnly": false}]);
        assert_eq!(claims.cloned().collect::<Value>(), expected);
    }
}

#[test]
fn overlay_merges_into_pod() {
    let term = json!({"matchExpressions": [{"key": "rack", "operator": "Exists"}]});
    let main = json!({
        "name": "main", "env": [{"name": "OUT", "value": "/out/$(RANK)"}],
        "resources": {"limits": {EFA: 4}}, "securityContext": {"capabilities": {"add": ["IPC_LOCK"]}},
    });
    let overlay = json!({"metadata": {"labels": {"team": "vision"}}, "spec": {
        "serviceAccountName": "reader", "tolerations": [{"key": "team", "operator": "Exists"}], "containers": [main],
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}},
    }});
    let made = laid_out(with(with(trainer(8), "podTemplate", overlay), "placement", json!({"pin": true})));
    let (labels, pod) = (&made.samples[0].object["metadata"]["labels"], &made.samples[0].object["spec"]);
    assert!(labels["team"] == "vision" && labels[ATTEMPT].is_string());
    assert!(pod["serviceAccountName"] == "reader" && pod.get("automountServiceAccountToken").is_none());
    let tolerated: Vec<&Value> = pod["tolerations"].as_array().unwrap().iter().map(|own| &own["key"]).collect();
    assert_eq!(tolerated, ["team", "nvidia.com/gpu", EFA]);
    let terms = &pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
    assert!(terms[0]["matchExpressions"][0]["key"] == "rack" && terms[0]["matchFields"][0]["values"][0] == "n1");
    let main = &pod["containers"][0];
    assert_eq!(
        main["resources"]["limits"],
        json!({"cpu": "4000m", "memory": "65536Mi", "nvidia.com/gpu": "8", EFA: 4})
    );
    assert_eq!(
        main["securityContext"],
        json!({"allowPrivilegeEscalation": false, "capabilities": {"add": ["IPC_LOCK"]}})
    );
    assert_eq!(main["env"].as_array().unwrap().last().unwrap()["value"], "/out/$(RANK)");
}

#[test]
fn sidecars_are_guarded_and_see_no_gpu() {
    let spec = with(trainer(8), "podTemplate", json!({"spec": {"containers": [sidecar()]}}));
    let made = laid_out(with(with(spec, "onClusterLoss", json!("failover")), "env", json!({"LD_PRELOAD": "x"})));
    let pod = &made.samples[0].object["spec"];
    let proxy = named(&pod["initContainers"], "proxy");
    assert!(proxy["restartPolicy"] == "Always" && proxy["command"][0] == "/tidewater/guard");
    assert_eq!(named(&proxy["env"], "NVIDIA_VISIBLE_DEVICES")["value"], "void");
    assert!(named(&proxy["env"], "TIDEWATER_ATTEMPT").is_object() && named(&proxy["env"], "LD_PRELOAD").is_null());
    assert_eq!(made.guards.values().collect::<Vec<_>>(), [&2]);
    assert_eq!(pod["containers"][0]["resources"]["limits"]["cpu"], "4000m", "the sidecar's core is its own");
}

#[test]
fn ray_and_spark_get_the_overlay() {
    let main = json!({"name": "main", "resources": {"limits": {EFA: 1}}});
    let overlay = json!({"spec": {
        "serviceAccountName": "etl", "imagePullSecrets": [{"name": "registry"}], "containers": [main, sidecar()],
    }});
    let [ray, spark] = [ray(), spark()].map(|spec| laid_out(with(spec, "podTemplate", overlay.clone())));
    for made in [&ray, &spark] {
        let adapters = made.samples.iter().map(|pod| &pod.object["spec"]["containers"][0]["resources"]["limits"][EFA]);
        assert_eq!(adapters.collect::<Vec<_>>(), [&Value::Null, &json!(1)]);
        assert!(made.samples.iter().all(|pod| pod.object["spec"]["serviceAccountName"] == "etl"));
    }
    let job = &ray.objects.last().unwrap().object["spec"];
    assert_eq!(job["rayClusterSpec"]["workerGroupSpecs"][0]["rayStartParams"]["num-cpus"], "4");
    let submitter = &job["submitterPodTemplate"]["spec"];
    assert!(submitter["imagePullSecrets"][0]["name"] == "registry" && submitter["initContainers"].is_null());
    let application = &spark.objects.last().unwrap().object["spec"];
    assert_eq!((&application["executor"]["cores"], &application["executor"]["memory"]), (&json!(4), &json!("9216m")));
    assert_eq!(application["driver"]["serviceAccount"], "etl");
}

#[test]
fn spark_conf_overrides_shared_memory_mount() {
    let mut spec = spark();
    spec["spark"]["executors"]["gpus"] = json!(1);
    assert!(mounts(&pods(spec.clone())[1]).contains(&"/dev/shm"));
    spec["spark"]["conf"] = json!({"spark.kubernetes.executor.volumes.emptyDir.shm.mount.path": "/dev/shm"});
    assert!(!mounts(&pods(spec)[1]).contains(&"/dev/shm"));
}

#[test]
fn host_network_pods_default_to_cluster_dns() {
    let policy = |pod: Value| pods(with(trainer(8), "podTemplate", json!({"spec": pod})))[0]["dnsPolicy"].clone();
    assert_eq!(policy(json!({"hostNetwork": true})), "ClusterFirstWithHostNet");
    assert_eq!(policy(json!({"hostNetwork": true, "dnsPolicy": "Default"})), "Default");
    assert_eq!(policy(json!({})), Value::Null);
}

#[test]
fn ray_submitter_keeps_template_node_selector() {
    let spec = with(ray(), "podTemplate", json!({"spec": {"nodeSelector": {"team": "vision"}}}));
    let made = of(&order("r", spec, &[("head", &[("n1", 1)]), ("w", &[("n1", 1)])]), &settings()).unwrap();
    let submitter = &made.objects.last().unwrap().object["spec"]["submitterPodTemplate"];
    assert_eq!(submitter["spec"]["nodeSelector"], json!({"team": "vision", "kubernetes.io/arch": "amd64"}));
}
