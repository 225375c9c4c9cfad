//! Snapshots of objects that were handed in, and tests of rules that no snapshot shows.

use protocol::control::LaunchOrder;
use protocol::workload::DEFAULT_REQUESTS_ANNOTATION;
use serde_json::{Value, json};

use super::{guarded, of, order, settings, submitted_by, text, with_devices};
use crate::kube::labels::CAPACITY_GATE;
use crate::runtime::kinds::spark::application::driver_account;
use crate::runtime::layout::input::{NamespaceRules, PodSecurity};
use crate::runtime::objects::fields::remove;
use crate::runtime::records::launch_context::{GangDevices, GroupClaim, GroupDevices, SparkSubmitter};
use crate::runtime::settings::{KubernetesSettings, Pin};
use crate::runtime::tests::lay_out_order;

fn container(name: &str, gpus: u32) -> Value {
    let mut amounts = json!({"cpu": "1", "memory": "2Gi"});
    if gpus > 0 {
        amounts["nvidia.com/gpu"] = json!(gpus.to_string());
    }
    json!({"name": name, "image": "registry/x:1", "command": ["run", "$(WHO)"], "resources": {"requests": amounts, "limits": amounts}})
}

/// Returns a `Job` as people write it for a cluster with a queue: suspended, retried, and deleted
/// after a while.
pub(crate) fn job() -> Value {
    let mut main = container("main", 1);
    main["env"] = json!([{"name": "TIDEWATER_POOL", "value": "mine"}, {"name": "WHO", "value": "me"}, {"name": "LR", "value": "0.1"}]);
    json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {
            "name": "sweep", "namespace": "elsewhere", "uid": "1", "resourceVersion": "7", "finalizers": ["x/y"],
            "labels": {"team": "vision", "tidewater.dev/attempt": "forged"}, "annotations": {"note": "n"},
        },
        "spec": {
            "parallelism": 2, "completions": 5, "backoffLimit": 6, "suspend": true, "ttlSecondsAfterFinished": 10,
            "activeDeadlineSeconds": 3600, "managedBy": "kueue.x-k8s.io/multikueue",
            "podFailurePolicy": {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]},
            "template": {
                "metadata": {"labels": {"team": "vision"}},
                "spec": {
                    "restartPolicy": "OnFailure", "priorityClassName": "mine",
                    "nodeSelector": {"nvidia.com/gpu.product": "NVIDIA-H100-80GB-HBM3"},
                    "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
                        {"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]},
                        {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["b"]}]},
                    ]}}},
                    "tolerations": [{"key": "dedicated", "operator": "Exists"}],
                    "initContainers": [{"name": "fetch", "image": "registry/fetch:1", "command": ["fetch"]}],
                    "containers": [main, container("beside", 0)],
                },
            },
        },
        "status": {"succeeded": 3},
    })
}

pub(crate) fn ray_job() -> Value {
    let template = |gpus| {
        let mut container = container("ray", gpus);
        remove(&mut container, &["command"]);
        json!({"spec": {"containers": [container]}})
    };
    json!({
        "apiVersion": "ray.io/v1", "kind": "RayJob", "metadata": {"name": "train"},
        "spec": {
            "entrypoint": "python train.py --lr $LR", "suspend": true, "backoffLimit": 3, "ttlSecondsAfterFinished": 60,
            "rayClusterSpec": {
                "rayVersion": "2.52.1",
                "headGroupSpec": {"rayStartParams": {}, "template": template(0)},
                "workerGroupSpecs": [
                    {"groupName": "train", "replicas": 2, "minReplicas": 1, "maxReplicas": 4, "numOfHosts": 2, "rayStartParams": {}, "template": template(4)},
                    {"groupName": "spare", "replicas": 0, "minReplicas": 0, "maxReplicas": 4, "rayStartParams": {}, "template": template(4)},
                ],
            },
        },
    })
}

pub(crate) fn application() -> Value {
    json!({
        "apiVersion": "sparkoperator.k8s.io/v1beta2", "kind": "SparkApplication", "metadata": {"name": "etl"},
        "spec": {
            "type": "Python", "mode": "cluster", "sparkVersion": "4.0.1", "image": "registry/spark:4", "mainApplicationFile": "local:///pi.py",
            "restartPolicy": {"type": "OnFailure", "onFailureRetries": 3}, "timeToLiveSeconds": 60,
            "driver": {"cores": 1, "memory": "1g", "serviceAccount": "etl", "labels": {"team": "etl"}},
            "executor": {"cores": 2, "instances": 3, "memory": "2g", "gpu": {"name": "nvidia.com/gpu", "quantity": 1}},
        },
    })
}

fn ordered(object: Value, places: &[(&str, &[(&str, u32)])]) -> LaunchOrder {
    order("mine", json!({"manifest": object, "pool": "research", "env": {"LR": "0.2"}}), places)
}

fn a_job() -> LaunchOrder {
    ordered(job(), &[("workers", &[("n1", 2)])])
}

fn a_ray_job() -> LaunchOrder {
    ordered(ray_job(), &[("head", &[("n1", 1)]), ("train", &[("n1", 2), ("n2", 2)])])
}

fn an_application() -> LaunchOrder {
    ordered(application(), &[("driver", &[("n1", 1)]), ("executors", &[("n1", 3)])])
}

#[test]
fn native_job_matches_snapshot() {
    let settings = KubernetesSettings { pin: Pin::Required, priority_class: Some("usual".into()), ..settings() };
    insta::assert_snapshot!(text(&of(&a_job(), &settings).unwrap()));
}

#[test]
fn native_ray_job_matches_snapshot() {
    insta::assert_snapshot!(text(&of(&a_ray_job(), &settings()).unwrap()));
}

#[test]
fn native_spark_application_matches_snapshot() {
    let made = of(&an_application(), &settings()).unwrap();
    assert_eq!(driver_account(&an_application().spec, &settings()), "etl");
    insta::assert_snapshot!(text(&made));
}

#[test]
fn guard_wraps_every_container() {
    let made = guarded(a_job(), SparkSubmitter::Operator).unwrap();
    let pod = &made.samples[0].object["spec"];
    let guards: Vec<String> = ["initContainers", "containers"]
        .iter()
        .flat_map(|kind| pod[kind].as_array().unwrap())
        .map(|c| format!("{}: {} {}", c["name"], c["command"], c["volumeMounts"]))
        .collect();
    insta::assert_snapshot!(guards.join("\n"));
    assert_eq!(made.guards.values().copied().collect::<Vec<_>>(), [3]);
    let made = guarded(a_ray_job(), SparkSubmitter::Operator).unwrap();
    assert_eq!(made.objects[0].object["metadata"]["annotations"]["ray.io/overwrite-container-cmd"], "true");
    assert_eq!(made.guards.values().copied().collect::<Vec<_>>(), [1, 1]);
}

#[test]
fn unguardable_containers_are_rejected() {
    let refused = |order: LaunchOrder| guarded(order, SparkSubmitter::Operator).unwrap_err().to_string();
    let mut object = job();
    remove(&mut object["spec"]["template"]["spec"]["initContainers"][0], &["command"]);
    let said = refused(ordered(object, &[("workers", &[("n1", 2)])]));
    assert!(said.contains("the command of a container in spec.manifest is not set"), "{said}");
    let mut object = ray_job();
    object["spec"]["rayClusterSpec"]["workerGroupSpecs"][0]["template"]["spec"]["containers"][0]["args"] =
        json!(["sleep 1"]);
    let said = refused(ordered(object, &[("head", &[("n1", 1)]), ("train", &[("n1", 4)])]));
    assert!(said.contains("the first container of train has a command of its own"), "{said}");
    let no_operator =
        lay_out_order(&an_application(), &settings(), &submitted_by(SparkSubmitter::Agent), None, PodSecurity::Usual);
    assert!(no_operator.unwrap_err().to_string().contains("install the Spark operator"));
}

#[test]
fn gpu_requests_use_node_resource_name() {
    let order = a_job();
    let devices = GroupDevices { resource: "nvidia.com/gpu.shared".into(), parts: None, claim: None };
    let devices: GangDevices = [(order.placement[0].group.clone(), devices)].into();
    let made = lay_out_order(&order, &settings(), &with_devices(devices), None, PodSecurity::Usual).unwrap();
    let limits = &made.samples[0].object["spec"]["containers"][0]["resources"]["limits"];
    assert_eq!(*limits, json!({"cpu": "1", "memory": "2Gi", "nvidia.com/gpu.shared": "1"}));
}

#[test]
fn dra_claims_replace_gpu_requests() {
    for order in [a_job(), an_application()] {
        let group = order.placement.last().unwrap().group.clone();
        let claim = Some(GroupClaim { products: vec!["H100".into()], profile: None });
        let devices = GroupDevices { resource: "gpu.nvidia.com".into(), parts: None, claim };
        let made =
            lay_out_order(&order, &settings(), &with_devices([(group, devices)].into()), None, PodSecurity::Usual)
                .unwrap();
        let pod = &made.samples.last().unwrap().object["spec"];
        assert_eq!(pod["resourceClaims"][0]["resourceClaimTemplateName"], made.objects[0].name);
        let resources = &pod["containers"][0]["resources"];
        assert_eq!(resources["claims"], json!([{"name": "gpus"}]));
        assert!(!resources.to_string().contains("nvidia.com/gpu"), "{resources}");
        assert_eq!(pod["containers"][1]["resources"]["claims"], Value::Null);
    }
}

#[test]
fn unset_job_completions_stay_unset() {
    let mut object = job();
    remove(&mut object["spec"], &["completions"]);
    let made = of(&ordered(object, &[("workers", &[("n1", 2)])]), &settings()).unwrap();
    let spec = &made.objects[0].object["spec"];
    assert_eq!(
        (&spec["completionMode"], &spec["completions"], &spec["parallelism"]),
        (&Value::Null, &Value::Null, &json!(2))
    );
}

#[test]
fn restart_rules_need_a_policy() {
    let mut object = job();
    let pod = &mut object["spec"]["template"]["spec"];
    pod["initContainers"][0]["restartPolicy"] = json!("Always");
    pod["containers"][0]["restartPolicy"] = json!("OnFailure");
    pod["containers"][0]["restartPolicyRules"] = json!([{"action": "Restart"}]);
    let mut order = ordered(object, &[("workers", &[("n1", 2)])]);
    let made = of(&order, &settings()).unwrap();
    assert_eq!(made.samples[0].object["spec"]["containers"][0]["restartPolicyRules"][0]["action"], "Restart");
    order.spec.manifest.as_mut().unwrap().for_level_6().unwrap();
    let made = of(&order, &settings()).unwrap();
    let pod = &made.samples[0].object["spec"];
    assert_eq!(pod["initContainers"][0]["restartPolicy"], "Always");
    assert!(!pod["containers"].to_string().contains("restartPolicy"), "{pod}");
}

#[test]
fn pods_get_configured_tolerations() {
    let settings = KubernetesSettings { tolerations: vec!["sku=gpu:NoSchedule".parse().unwrap()], ..settings() };
    let tolerations = of(&a_job(), &settings).unwrap().samples[0].object["spec"]["tolerations"].to_string();
    assert!(tolerations.contains("\"sku\"") && tolerations.contains("\"dedicated\""), "{tolerations}");
}

#[test]
fn config_maps_are_renamed_but_not_services() {
    let mut object = job();
    object["spec"]["template"]["spec"]["volumes"] = json!([{"name": "v", "configMap": {"name": "code"}}]);
    let objects = json!([
        {"kind": "ConfigMap", "metadata": {"name": "code"}, "data": {"a.py": "print(1)"}},
        {"kind": "Service", "metadata": {"name": "peers"}, "spec": {"selector": {"job-name": "sweep"}}},
    ]);
    let order = order("mine", json!({"manifest": object, "objects": objects}), &[("workers", &[("n1", 2)])]);
    let made = of(&order, &settings()).unwrap();
    let [config_map, service] = &made.companions[..] else { panic!("{:?}", made.companions) };
    assert_ne!(config_map.name, "code", "somebody else may have one of that name");
    assert_eq!(made.samples[0].object["spec"]["volumes"][0]["configMap"]["name"], config_map.name);
    assert_eq!(service.name, "peers");
    assert_eq!(service.object["spec"]["selector"]["job-name"], made.objects[0].name);
}

#[test]
fn limit_range_overrides_only_default_requests() {
    let mut object = job();
    object["spec"]["template"]["metadata"]["annotations"] = json!({DEFAULT_REQUESTS_ANNOTATION: "cpu"});
    let order = ordered(object, &[("workers", &[("n1", 2)])]);
    let rules = NamespaceRules { defaulted: vec!["cpu".into(), "memory".into()], ..PodSecurity::Usual.into() };
    let made = lay_out_order(&order, &settings(), &submitted_by(SparkSubmitter::Operator), None, rules).unwrap();
    let requests = &made.samples[0].object["spec"]["containers"][0]["resources"]["requests"];
    assert!(requests["cpu"].is_null() && requests["memory"] == "2Gi", "{requests}");
}

#[test]
fn spark_container_gets_gpus_in_any_position() {
    let mut object = application();
    let containers = json!([container("beside", 0), {"name": "spark-kubernetes-executor"}]);
    object["spec"]["executor"]["template"] = json!({"spec": {"containers": containers}});
    let made = of(&ordered(object, &[("driver", &[("n1", 1)]), ("executors", &[("n1", 3)])]), &settings()).unwrap();
    let first = &made.samples[1].object["spec"]["containers"][0];
    assert_eq!(first["name"], "spark-kubernetes-executor");
    assert!(!first["resources"]["limits"]["nvidia.com/gpu"].is_null(), "{first}");
}

#[test]
fn dynamically_allocated_executors_wait_for_capacity() {
    let mut object = application();
    object["spec"]["dynamicAllocation"] = json!({"enabled": true, "minExecutors": 2, "maxExecutors": 5});
    let made = of(&ordered(object, &[("driver", &[("n1", 1)]), ("executors", &[("n1", 2)])]), &settings()).unwrap();
    let pod = &made.objects[0].object["spec"]["executor"]["template"]["spec"];
    assert_eq!(pod["schedulingGates"], json!([{"name": CAPACITY_GATE}]));
}

#[test]
fn custom_submitter_blocks_disruption_and_inherits_selector() {
    let mut job = ray_job();
    job["spec"]["submitterPodTemplate"] = json!({"spec": {"containers": [container("submit", 0)]}});
    let made = of(&ordered(job, &[("head", &[("n1", 1)]), ("train", &[("n1", 4)])]), &settings()).unwrap();
    let submitter = &made.objects.last().unwrap().object["spec"]["submitterPodTemplate"];
    assert_eq!(submitter["metadata"]["annotations"]["karpenter.sh/do-not-disrupt"], "true");
    assert_eq!(submitter["spec"]["nodeSelector"], json!({"kubernetes.io/arch": "amd64"}));
}

#[test]
fn submitter_avoids_cordoned_nodes() {
    for template in [None, Some(json!({"spec": {"containers": [container("submit", 0)]}}))] {
        let mut job = ray_job();
        if let Some(template) = template {
            job["spec"]["submitterPodTemplate"] = template;
        }
        let order = ordered(job, &[("head", &[("n1", 1)]), ("train", &[("n1", 4)])]);
        let mut context = submitted_by(SparkSubmitter::Operator);
        context.gang_nodes.entry("head".parse().unwrap()).or_default().cordoned = vec!["n2".parse().unwrap()];
        let made = lay_out_order(&order, &settings(), &context, None, PodSecurity::Usual).unwrap();
        let affinity = &made.objects.last().unwrap().object["spec"]["submitterPodTemplate"]["spec"]["affinity"];
        assert_eq!(
            affinity["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"],
            json!([{"matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": ["n2"]}]}])
        );
    }
}

fn claim_template(class: &str) -> Value {
    let devices = json!({"requests": [{"name": "r", "exactly": {"deviceClassName": class}}]});
    json!({"kind": "ResourceClaimTemplate", "metadata": {"name": "t"}, "spec": {"spec": {"devices": devices}}})
}

fn own_claims() -> Value {
    json!([{"name": "gpus", "resourceClaimTemplateName": "t"}])
}

#[test]
fn own_claims_stay_beside_the_agents() {
    let mut object = job();
    object["spec"]["template"]["spec"]["resourceClaims"] = own_claims();
    object["spec"]["template"]["spec"]["containers"][0]["resources"]["claims"] = json!([{"name": "gpus"}]);
    let spec = json!({"manifest": object, "objects": [claim_template("nic")]});
    let order = order("mine", spec, &[("workers", &[("n1", 2)])]);
    let claim = Some(GroupClaim { products: vec!["H100".into()], profile: None });
    let devices = GroupDevices { resource: "gpu.nvidia.com".into(), parts: None, claim };
    let context = with_devices([(order.placement[0].group.clone(), devices)].into());
    let made = lay_out_order(&order, &settings(), &context, None, PodSecurity::Usual).unwrap();
    let template = &made.companions[0];
    assert_ne!(template.name, "t");
    assert_eq!(template.object["spec"]["metadata"]["labels"]["tidewater.dev/attempt"], order.attempt.to_string());
    let pod = &made.samples[0].object["spec"];
    assert_eq!(pod["resourceClaims"][0]["resourceClaimTemplateName"], template.name);
    assert_eq!(pod["resourceClaims"][1]["resourceClaimTemplateName"], made.objects[0].name);
    assert_eq!(pod["containers"][0]["resources"]["claims"], json!([{"name": "gpus"}, {"name": "tidewater-gpus"}]));
}

#[test]
fn claimed_gpus_are_not_requested_again() {
    let mut order = an_application();
    let mut object = order.spec.manifest.as_ref().unwrap().object();
    object["spec"]["executor"] = json!({"template": {"spec": {"resourceClaims": own_claims()}}});
    order.spec =
        serde_json::from_value(json!({"manifest": object, "objects": [claim_template("gpu.nvidia.com")]})).unwrap();
    order.spec.read_pods(&order.key.name);
    let made = of(&order, &settings()).unwrap();
    let pod = &made.samples[1].object["spec"];
    assert_eq!(pod["resourceClaims"], json!([{"name": "gpus", "resourceClaimTemplateName": made.companions[0].name}]));
    assert!(!pod["containers"].to_string().contains("nvidia.com/gpu"), "{pod}");
}

#[test]
fn only_workers_get_claims_of_pod_template() {
    let size = json!({"cpu": 1, "memory": "1Gi"});
    let spec = json!({
        "ray": {"entrypoint": "true", "image": "ray", "head": size, "workers": [size]},
        "podTemplate": {"spec": {"resourceClaims": own_claims()}},
        "objects": [claim_template("nic")],
    });
    let made = of(&order("mine", spec, &[("head", &[("n1", 1)]), ("workers", &[("n1", 1)])]), &settings()).unwrap();
    let template = |pod: usize| &made.samples[pod].object["spec"]["resourceClaims"][0]["resourceClaimTemplateName"];
    assert!(template(0).is_null());
    assert_eq!(*template(1), made.companions[0].name);
}
