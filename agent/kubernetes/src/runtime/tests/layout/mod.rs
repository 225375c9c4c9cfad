//! Snapshots of the objects of each framework, and tests of rules that no snapshot shows.

pub(crate) mod binding;
mod devices;
mod golden;
mod isolation;
mod kept_fields;
mod memory;
mod naming;
mod native;
mod nodes;
pub(crate) mod ray_job;
mod security;
pub(crate) mod spark_submit;
mod training;

use protocol::control::{GroupPlacement, LaunchOrder, NodeShare};
use protocol::ids::{AttemptId, AttemptNumber, GroupName, NodeName, Uid, WorkloadKey};
use protocol::sku::Sku;
use protocol::workload::{OnClusterLoss, WorkloadSpec};
use serde_json::{Value, json};

use super::*;
use crate::kube::labels::ATTEMPT;
use crate::runtime::kinds;
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::input::{Guard, Naming};
use crate::runtime::layout::names;
use crate::runtime::layout::object_name::preferred_name;
use crate::runtime::layout::steps::can_follow_plan;
use crate::runtime::objects::kind::{Kind, Manifest};
use crate::runtime::records::launch_context::{GangDevices, GroupClaim, GroupDevices, SparkSubmitter};
use crate::runtime::settings::{Pin, PullPolicy};

/// Returns an order for these groups, each with its nodes and their numbers of members.
pub(crate) fn order(name: &str, spec: Value, places: &[(&str, &[(&str, u32)])]) -> LaunchOrder {
    let spec: WorkloadSpec = serde_json::from_value(spec).unwrap();
    let gang = spec.gang();
    let placement = places.iter().map(|(group, nodes)| {
        let need = gang.iter().find(|need| need.name.as_str() == *group).unwrap();
        GroupPlacement {
            group: GroupName::new(group).unwrap(),
            each: need.each,
            sku: (need.each.gpu_milli > 0).then(|| Sku::parse("H100").unwrap()),
            nodes: nodes
                .iter()
                .map(|(node, members)| NodeShare { node: NodeName::new(node).unwrap(), members: *members })
                .collect(),
        }
    });
    LaunchOrder {
        attempt: AttemptId { workload: Uid(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef), number: AttemptNumber(2) },
        key: WorkloadKey { namespace: "vision".parse().unwrap(), name: name.parse().unwrap() },
        placement: placement.collect(),
        spec,
        task: None,
        progress: None,
    }
}

/// Returns the context of a launch in a cluster where this submits Spark applications.
fn submitted_by(spark_by: SparkSubmitter) -> LaunchContext {
    LaunchContext { spark_by, ..LaunchContext::default() }
}

pub(crate) fn with_devices(gang_devices: GangDevices) -> LaunchContext {
    LaunchContext { gang_devices, ..LaunchContext::default() }
}

pub(crate) fn settings() -> KubernetesSettings {
    KubernetesSettings::new("eu-1".parse().unwrap())
}

pub(crate) fn of(order: &LaunchOrder, settings: &KubernetesSettings) -> Result<Manifests, ManifestError> {
    lay_out_order(order, settings, &nodes::on_gke(order), None, PodSecurity::Usual)
}

pub(crate) fn text(manifests: &Manifests) -> String {
    let objects: Vec<&Value> = manifests.objects.iter().map(|manifest| &manifest.object).collect();
    format!("{:#}\nsamples: {:?}", json!(objects), manifests.samples.iter().map(|m| &m.name).collect::<Vec<_>>())
}

fn batch(groups: Value, env: Value) -> Value {
    json!({"batch": {"image": "registry/train:1", "command": ["python", "t.py", "--cost=$5"], "groups": groups}, "env": env})
}

#[test]
fn batch_of_two_groups() {
    let groups = json!([
        {"name": "train", "count": 3, "cpu": "8", "memory": "64Gi", "gpus": 8, "gpu": ["H100"]},
        {"name": "eval", "count": 1, "cpu": "500m", "memory": "1Gi"},
    ]);
    let mut spec = batch(groups, json!({"PRICE": "$(RANK) $HOME", "RANK": "7"}));
    spec["pool"] = json!("research");
    spec["placement"] = json!({"spread": "nodes"});
    let order = order("llama.ft", spec, &[("train", &[("n1", 1), ("n2", 2)]), ("eval", &[("n1", 1)])]);
    insta::assert_snapshot!(text(&of(&order, &settings()).unwrap()));
}

#[test]
fn ray_with_two_groups_of_workers() {
    let order = ray();
    let settings = KubernetesSettings { pull_policy: Some(PullPolicy::Never), ..settings() };
    insta::assert_snapshot!(text(&of(&order, &settings).unwrap()));
}

fn spark() -> LaunchOrder {
    let spec = json!({"spark": {
        "image": "registry/spark:4", "main": "local:///opt/app/pi.py", "arguments": ["$1", "10"],
        "conf": {"spark.sql.shuffle.partitions": "4"},
        "driver": {"cpu": "1", "memory": "2Gi"},
        "executors": {"name": "executors", "count": 2, "cpu": "2", "memory": "16Gi", "gpus": 1, "gpu": ["H100"]},
    }});
    order("pi", spec, &[("driver", &[("n1", 1)]), ("executors", &[("n1", 1), ("n2", 1)])])
}

#[test]
fn spark_with_two_executors() {
    let (order, settings) = (spark(), KubernetesSettings { pin: Pin::Required, ..settings() });
    insta::assert_snapshot!(text(&of(&order, &settings).unwrap()));
}

/// A gang scheduler needs these to place all pods together.
#[test]
fn pods_carry_gang_name_and_size() {
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let settings = KubernetesSettings {
        pod_annotations: vec![pair("example.org/size", "{size}")],
        pod_labels: vec![pair("example.org/gang", "{gang}"), pair(ATTEMPT, "mine")],
        scheduler: Some("gangs".to_owned()),
        ..settings()
    };
    let hints = |order: &LaunchOrder| {
        let made = of(order, &settings).unwrap();
        let pods = made.samples.iter().map(|sample| {
            let (metadata, spec) = (&sample.object["metadata"], &sample.object["spec"]);
            assert_eq!(
                (&spec["schedulerName"], &metadata["labels"][ATTEMPT]),
                (&json!("gangs"), &json!(order.attempt.to_string()))
            );
            let text = |value: &Value| value.as_str().unwrap().to_owned();
            (text(&metadata["labels"]["example.org/gang"]), text(&metadata["annotations"]["example.org/size"]))
        });
        pods.collect::<std::collections::BTreeSet<_>>()
    };
    for (order, size) in [(ray(), "4"), (spark(), "1")] {
        let told = hints(&order);
        let [(gang, told_size)] = &Vec::from_iter(told)[..] else { panic!("the pods of a gang say different things") };
        assert!(gang.starts_with(&format!("{}-gang-", order.key.name)), "{gang}");
        assert_eq!(told_size, size);
    }
}

#[test]
fn workload_can_require_node_pinning() {
    let groups = json!([{"name": "w", "count": 1, "cpu": "1", "memory": "1Gi"}]);
    let affinity = |pin: bool| {
        let mut spec = batch(groups.clone(), json!({}));
        spec["placement"] = json!({"pin": pin});
        let made = of(&order("one", spec, &[("w", &[("n1", 1)])]), &settings()).unwrap();
        made.objects[0].object["spec"]["template"]["spec"]["affinity"]["nodeAffinity"].clone()
    };
    let chosen = json!([{"key": "metadata.name", "operator": "In", "values": ["n1"]}]);
    let required = json!({"nodeSelectorTerms": [{"matchFields": chosen}]});
    assert_eq!(affinity(true), json!({"requiredDuringSchedulingIgnoredDuringExecution": required}));
    let preferred = json!([{"weight": 100, "preference": {"matchFields": chosen}}]);
    let unpinned = json!({
        "preferredDuringSchedulingIgnoredDuringExecution": preferred,
        "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchExpressions": [amd64()]}]},
    });
    assert_eq!(affinity(false), unpinned);
}

fn amd64() -> Value {
    json!({"key": "kubernetes.io/arch", "operator": "In", "values": ["amd64"]})
}

#[test]
fn required_zones_become_node_affinity() {
    let mut spec = batch(json!([{"name": "w", "count": 1, "cpu": "1", "memory": "1Gi"}]), json!({}));
    spec["placement"] = json!({"zones": {"require": ["eu-1a", "eu-1b"], "prefer": ["eu-1b"]}});
    let made = of(&order("one", spec, &[("w", &[("n1", 1)])]), &settings()).unwrap();
    let affinity = &made.objects[0].object["spec"]["template"]["spec"]["affinity"]["nodeAffinity"];
    let zones = json!({"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["eu-1a", "eu-1b"]});
    let required = &affinity["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
    assert_eq!(*required, json!([{"matchExpressions": [amd64(), zones]}]));
}

/// Snapshot of the properties and the template that the driver reads.
#[test]
fn spark_without_its_operator() {
    let settings = KubernetesSettings { pin: Pin::Required, pull_policy: Some(PullPolicy::Never), ..settings() };
    let mut made =
        lay_out_order(&spark(), &settings, &submitted_by(SparkSubmitter::Agent), None, PodSecurity::Usual).unwrap();
    let data = made.objects[0].object["data"].as_object_mut().unwrap();
    let (properties, template) = (data.remove("spark.properties").unwrap(), data.remove("executor.yaml").unwrap());
    let template: Value = serde_json::from_str(template.as_str().unwrap()).unwrap();
    let mut sample = made.samples[0].object.clone();
    assert_eq!(sample["metadata"]["name"], "pi-2-6edfa6dbae-exec-1", "as Spark will call its first executor");
    for field in ["name", "namespace"] {
        sample["metadata"].as_object_mut().unwrap().remove(field);
    }
    assert_eq!(template, sample, "what is tried is what the driver will make");
    let properties = properties.as_str().unwrap().to_owned();
    insta::assert_snapshot!(format!("{}\n--- spark.properties\n{properties}", text(&made)));
}

/// Lays out a workload that fails over.
pub(crate) fn guarded(mut order: LaunchOrder, spark_by: SparkSubmitter) -> Result<Manifests, ManifestError> {
    order.spec.on_cluster_loss = OnClusterLoss::Failover;
    let address = "10.96.0.9:7710".parse().unwrap();
    let guard = Guard { image: "registry/tidewater:1".into(), address, key: "00".repeat(32) };
    lay_out_order(&order, &settings(), &submitted_by(spark_by), Some(&guard), PodSecurity::Usual)
}

/// Returns the command of the only container of each sample.
fn commands(made: &Manifests) -> Vec<Value> {
    made.samples.iter().map(|sample| sample.object["spec"]["containers"][0]["command"].clone()).collect()
}

#[test]
fn guard_wraps_batch_command() {
    let groups = json!([{"name": "w", "count": 1, "cpu": "1", "memory": "1Gi"}]);
    let made =
        guarded(order("one", batch(groups, json!({})), &[("w", &[("n1", 1)])]), SparkSubmitter::Operator).unwrap();
    let template = &made.objects[0].object["spec"]["template"];
    insta::assert_snapshot!(format!("{:#}", template["spec"]));
}

#[test]
fn guard_wraps_ray_and_spark_commands() {
    let run = |words: &[&str]| json!([&["/tidewater/guard", "run", "--"], words].concat());
    let made = guarded(ray(), SparkSubmitter::Operator).unwrap();
    assert_eq!(made.objects[1].object["metadata"]["annotations"]["ray.io/overwrite-container-cmd"], "true");
    // Each `$` is escaped, so that the shell expands it.
    let start = run(&["/bin/bash", "-c", "ulimit -n 65536; $$KUBERAY_GEN_RAY_START_CMD"]);
    assert_eq!(commands(&made), vec![start; 3]);
    for by in [SparkSubmitter::Operator, SparkSubmitter::Agent] {
        let made = guarded(spark(), by).unwrap();
        for command in commands(&made) {
            assert_eq!(command, run(&["/opt/entrypoint.sh"]));
        }
        if let Some(driver) = made.own_pod() {
            let container = &driver.object["spec"]["containers"][0];
            assert_eq!(container["command"], run(&["/opt/entrypoint.sh"]));
            assert_eq!(container["args"][0], "driver");
        }
    }
}

#[test]
fn guarding_requires_command_and_configured_guard() {
    let groups = json!([{"name": "w", "count": 1, "cpu": "1", "memory": "1Gi"}]);
    let mut unknown = order("one", batch(groups, json!({})), &[("w", &[("n1", 1)])]);
    unknown.spec.batch.as_mut().unwrap().command.clear();
    let refused = guarded(unknown.clone(), SparkSubmitter::Operator).unwrap_err().to_string();
    assert!(refused.contains("spec.batch.command is not set"), "{refused}");
    unknown.spec.on_cluster_loss = OnClusterLoss::Failover;
    let refused = of(&unknown, &settings()).unwrap_err().to_string();
    assert!(refused.contains("--listen-guards"), "{refused}");
}

#[test]
fn main_jar_is_distributed_and_class_optional() {
    let mut order = spark();
    let spec = order.spec.spark.as_mut().unwrap();
    spec.main = "local:///opt/pi.jar".to_owned();
    spec.conf.insert("spark.jars".to_owned(), "local:///opt/lib.jar".to_owned());
    spec.conf.insert("spark.executor.instances".to_owned(), "900".to_owned());
    let made =
        lay_out_order(&order, &settings(), &submitted_by(SparkSubmitter::Agent), None, PodSecurity::Usual).unwrap();
    let properties = made.objects[0].object["data"]["spark.properties"].as_str().unwrap();
    assert!(properties.contains("\nspark.jars=local:///opt/lib.jar,local:///opt/pi.jar\n"), "{properties}");
    assert!(properties.contains("\nspark.executor.instances=2\n"), "what was placed, no more: {properties}");
    let container = &made.own_pod().unwrap().object["spec"]["containers"][0];
    let arguments = json!([
        "driver",
        "--properties-file",
        "/etc/tidewater/spark/spark.properties",
        "local:///opt/pi.jar",
        "$$1",
        "10"
    ]);
    assert_eq!(container["args"], arguments);
}

#[test]
fn operator_only_property_requires_operator() {
    let mut order = spark();
    let conf = &mut order.spec.spark.as_mut().unwrap().conf;
    conf.insert("spark.kubernetes.driver.volumes.emptyDir.x.mount.path".to_owned(), "/x".to_owned());
    assert!(of(&order, &settings()).is_ok());
    let refused = lay_out_order(&order, &settings(), &submitted_by(SparkSubmitter::Agent), None, PodSecurity::Usual)
        .unwrap_err()
        .to_string();
    assert!(refused.contains("volumes.emptyDir.x") && refused.contains("no Spark operator"), "{refused}");
}

fn ray() -> LaunchOrder {
    let spec = json!({"ray": {
        "image": "registry/ray:2.52.1", "entrypoint": "python train.py && echo \"$DONE\"",
        "head": {"cpu": "2", "memory": "8Gi"},
        "workers": [
            {"name": "train", "count": 2, "cpu": "8", "memory": "64Gi", "gpus": 4, "gpu": ["H100"]},
            {"name": "data", "count": 1, "cpu": "1500m", "memory": "4Gi"},
        ],
    }});
    order("tune", spec, &[("head", &[("n1", 1)]), ("train", &[("n1", 2)]), ("data", &[("n2", 1)])])
}

/// Returns the pods of every group, and the submitter.
fn pods(made: &Manifests) -> Vec<Value> {
    fn walk(value: &Value, found: &mut Vec<Value>) {
        match value {
            Value::Object(map) if map.contains_key("containers") => found.push(value.clone()),
            Value::Object(map) => map.values().for_each(|inner| walk(inner, found)),
            Value::Array(list) => list.iter().for_each(|inner| walk(inner, found)),
            _ => {}
        }
    }
    let mut found = vec![];
    made.objects.iter().chain(&made.samples).for_each(|manifest| walk(&manifest.object, &mut found));
    found
}

#[test]
fn every_member_gets_secrets_by_reference() {
    let each = json!({"cpu": "1", "memory": "1Gi"});
    for (mut order, by, members) in [
        (one_worker(each), SparkSubmitter::Operator, 2),
        (ray(), SparkSubmitter::Operator, 6),
        (spark(), SparkSubmitter::Operator, 4),
        (spark(), SparkSubmitter::Agent, 2),
    ] {
        let secrets = json!([
            {"name": "hf-token", "mountPath": "/var/run/secrets/hf"},
            {"name": "db", "env": "DB_PASSWORD", "key": "password"},
        ]);
        order.spec.secrets = serde_json::from_value(secrets).unwrap();
        let made = lay_out_order(&order, &settings(), &submitted_by(by), None, PodSecurity::Usual).unwrap();
        let is_member = |pod: &Value| pod["containers"][0]["name"] != "ray-job-submitter";
        let pods: Vec<Value> = pods(&made).into_iter().filter(is_member).collect();
        assert_eq!(pods.len(), members, "{by:?}");
        for pod in pods {
            let volume = json!({"name": "secret-0", "secret": {"secretName": "hf-token"}});
            assert!(pod["volumes"].as_array().unwrap().contains(&volume), "{pod:#}");
            let mount = json!({"name": "secret-0", "mountPath": "/var/run/secrets/hf", "readOnly": true});
            assert!(pod["containers"][0]["volumeMounts"].as_array().unwrap().contains(&mount), "{pod:#}");
            let key = json!({"secretKeyRef": {"name": "db", "key": "password"}});
            let variable = json!({"name": "DB_PASSWORD", "valueFrom": key});
            assert!(pod["containers"][0]["env"].as_array().unwrap().contains(&variable), "{pod:#}");
        }
    }
}

#[test]
fn priority_class_depends_on_preemptibility() {
    let set = |usual: Option<&str>, firm: Option<&str>| KubernetesSettings {
        priority_class: usual.map(str::to_owned),
        non_preemptible_priority_class: firm.map(str::to_owned),
        ..settings()
    };
    let class_of = |preemptible: bool, settings: &KubernetesSettings| {
        let mut order = ray();
        order.spec.preemptible = preemptible.into();
        let classes: Vec<Value> =
            pods(&of(&order, settings).unwrap()).iter().map(|pod| pod["priorityClassName"].clone()).collect();
        assert!(classes.iter().all(|class| *class == classes[0]), "{classes:?}");
        assert_eq!(classes.len(), 7, "head, workers and submitter, and samples of the first three");
        classes[0].as_str().map(str::to_owned)
    };
    let both = set(Some("tidewater"), Some("tidewater-firm"));
    assert_eq!(class_of(true, &both).as_deref(), Some("tidewater"));
    assert_eq!(class_of(false, &both).as_deref(), Some("tidewater-firm"));
    assert_eq!(class_of(false, &set(Some("tidewater"), None)).as_deref(), Some("tidewater"));
    assert_eq!(class_of(true, &set(None, Some("tidewater-firm"))), None);
}

fn one_worker(worker: Value) -> LaunchOrder {
    order("w", batch(json!([worker]), json!({})), &[("workers", &[("n1", 1)])])
}

/// Returns the pod of one worker that is placed on this model, with these devices.
fn pod_with(each: Value, model: &str, devices: Option<(&str, Option<u16>)>) -> Value {
    let mut order = one_worker(each);
    order.placement[0].sku = Some(Sku::parse(model).unwrap());
    let named = devices.map(|(resource, parts)| {
        (GroupName::new("workers").unwrap(), GroupDevices { resource: resource.to_owned(), parts, claim: None })
    });
    let devices: GangDevices = named.into_iter().collect();
    let made = lay_out_order(&order, &settings(), &with_devices(devices), None, PodSecurity::Usual).unwrap();
    made.samples[0].object["spec"].clone()
}

/// Returns the devices that a pod requests.
fn asks(pod: &Value) -> Value {
    let mut limits = pod["containers"][0]["resources"]["limits"].clone();
    limits.as_object_mut().unwrap().retain(|resource, _| resource.contains('/'));
    limits
}

/// Returns devices of a group that claims allocate.
fn claimed(group: &str) -> GangDevices {
    let products = vec!["H100".to_owned(), "NVIDIA H100 80GB HBM3".to_owned()];
    let claim = Some(GroupClaim { products, profile: None });
    let devices = GroupDevices { resource: "gpu.nvidia.com".to_owned(), parts: None, claim };
    GangDevices::from([(GroupName::new(group).unwrap(), devices)])
}

#[test]
fn dra_devices_use_resource_claims() {
    let groups = json!([
        {"name": "train", "count": 2, "cpu": "8", "memory": "64Gi", "gpus": 4, "gpu": ["H100"]},
        {"name": "eval", "count": 1, "cpu": "500m", "memory": "1Gi"},
    ]);
    let order = order("net", batch(groups, json!({})), &[("train", &[("n1", 1), ("n2", 1)]), ("eval", &[("n1", 1)])]);
    let made = lay_out_order(&order, &settings(), &with_devices(claimed("train")), None, PodSecurity::Usual).unwrap();
    insta::assert_snapshot!(text(&made));
    // The affinity may also require these nodes.
    let pinned = KubernetesSettings { pin: Pin::Required, ..settings() };
    let made = lay_out_order(&order, &pinned, &with_devices(claimed("train")), None, PodSecurity::Usual).unwrap();
    let pod = &made.samples[0].object["spec"];
    let terms = &pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
    let named = |node| json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
    assert_eq!(*terms, json!([named("n1"), named("n2")]));
    assert!(!pod["containers"][0]["resources"].to_string().contains("nvidia.com"), "{pod}");
    let ray = lay_out_order(&ray(), &settings(), &with_devices(claimed("train")), None, PodSecurity::Usual).unwrap();
    let job = ray.objects.iter().find(|m| m.kind == Kind::RayJob).unwrap();
    let group = &job.object["spec"]["rayClusterSpec"]["workerGroupSpecs"][0];
    assert_eq!(group["rayStartParams"]["num-gpus"], "4", "Ray does not count what is claimed");
    assert_eq!(group["template"]["spec"]["resourceClaims"][0]["resourceClaimTemplateName"], ray.objects[0].name);
}

#[test]
fn missing_image_is_rejected() {
    let mut order = one_worker(json!({"cpu": "1", "memory": "1Gi"}));
    order.spec.batch.as_mut().unwrap().image = None;
    let refused = of(&order, &settings()).unwrap_err().to_string();
    assert!(refused.starts_with("spec.batch.image is not set"), "{refused}");
}

/// Every name is a DNS label that begins with a letter, fits its kind's limit, and is unique to the
/// attempt.
#[test]
fn object_names_are_valid_and_unique() {
    for (workload, limit) in [("a", 57), ("9-lives", 47), ("a.b.c", 63), (&"x".repeat(63), 40), ("a-------b", 20)] {
        let mut order = one_worker(json!({"cpu": "1", "memory": "1Gi"}));
        order.key.name = workload.parse().unwrap();
        let mut seen = std::collections::BTreeSet::new();
        for number in [1, 2, 99_999] {
            for part in ["", "workers", &"g".repeat(63)] {
                order.attempt.number = AttemptNumber(number);
                let name = names::name(&order, part, limit);
                assert!(name.len() <= limit, "{name}");
                assert!(name.starts_with(|c: char| c.is_ascii_lowercase()), "{name}");
                assert!(name.bytes().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-'), "{name}");
                assert!(seen.insert(name.clone()), "{name} twice");
                assert_eq!(name, names::name(&order, part, limit), "another time, another name");
            }
        }
    }
}

/// Returns an order with one member, tokens for two audiences, and a Secret.
fn with_tokens() -> LaunchOrder {
    let groups = json!([{"name": "w", "count": 1, "cpu": "1", "memory": "1Gi"}]);
    let mut spec = batch(groups, json!({"TIDEWATER_TOKEN_FILE": "/made/up"}));
    spec["secrets"] = json!([{"name": "hf", "mountPath": "/run/hf"}]);
    spec["tokens"] = json!([
        {"audience": "sts.amazonaws.com", "mountPath": "/var/run/secrets/aws"},
        {"audience": "vault", "mountPath": "/run/vault/", "expiration": "10m"},
    ]);
    order("proves", spec, &[("w", &[("n1", 1)])])
}

#[test]
fn tokens_are_mounted_as_read_only_secrets() {
    let made = of(&with_tokens(), &settings()).unwrap();
    let secrets: Vec<&Value> = made.tokens.iter().map(|manifest| &manifest.object).collect();
    let spec = &made.objects[0].object["spec"]["template"]["spec"];
    let main = &spec["containers"][0];
    let told = main["env"].as_array().unwrap().iter().filter(|v| v["name"].as_str().unwrap().contains("TOKEN"));
    let told: Vec<&Value> = told.collect();
    insta::assert_snapshot!(format!(
        "{:#}\nvolumes: {:#}\nmounts: {:#}\nvariables: {:#}",
        json!(secrets),
        spec["volumes"],
        main["volumeMounts"],
        json!(told)
    ));
}

#[test]
fn only_members_receive_tokens() {
    for mut order in [ray(), spark()] {
        order.spec.tokens = with_tokens().spec.tokens;
        for spark_by in [SparkSubmitter::Operator, SparkSubmitter::Agent] {
            let made = lay_out_order(&order, &settings(), &submitted_by(spark_by), None, PodSecurity::Usual).unwrap();
            assert_eq!(made.tokens.len(), 2);
            let pods = made.samples.iter().chain(made.own_pod()).map(|pod| pod.object["spec"].to_string());
            let pods: Vec<String> = pods.collect();
            assert!(!pods.is_empty() && pods.iter().all(|pod| pod.contains(&made.tokens[1].name)), "{pods:#?}");
            // Ray's submitter is not a member.
            let submitter =
                made.objects.iter().map(|m| &m.object["spec"]["submitterPodTemplate"]).find(|t| t.is_object());
            assert!(!submitter.is_some_and(|template| template.to_string().contains("token")));
        }
    }
}

/// Kubernetes' own types accept every field of the objects.
#[test]
fn manifests_round_trip_through_kubernetes_types() {
    let order = one_worker(json!({"cpu": "1", "memory": "1Gi", "gpus": 1}));
    let made = of(&order, &settings()).unwrap();
    let spark =
        lay_out_order(&spark(), &settings(), &submitted_by(SparkSubmitter::Agent), None, PodSecurity::Usual).unwrap();
    let claimed =
        lay_out_order(&order, &settings(), &with_devices(claimed("workers")), None, PodSecurity::Usual).unwrap();
    assert_eq!(claimed.objects[0].kind, Kind::ResourceClaimTemplate);
    let proofs = of(&with_tokens(), &settings()).unwrap();
    let all = [
        [made.objects, made.samples, spark.objects, spark.samples].concat(),
        [claimed.objects, claimed.samples, proofs.tokens, proofs.samples].concat(),
    ]
    .concat();
    for manifest in &all {
        let read_back = match manifest.kind {
            Kind::Job => serde_json::to_value(read::<k8s_openapi::api::batch::v1::Job>(manifest)),
            Kind::Service => serde_json::to_value(read::<k8s_openapi::api::core::v1::Service>(manifest)),
            Kind::Pod => serde_json::to_value(read::<k8s_openapi::api::core::v1::Pod>(manifest)),
            Kind::ConfigMap => serde_json::to_value(read::<k8s_openapi::api::core::v1::ConfigMap>(manifest)),
            Kind::ResourceClaimTemplate => {
                serde_json::to_value(read::<k8s_openapi::api::resource::v1::ResourceClaimTemplate>(manifest))
            }
            Kind::Secret => serde_json::to_value(read::<k8s_openapi::api::core::v1::Secret>(manifest)),
            other => panic!("no {other} is expected"),
        };
        assert_eq!(read_back.unwrap(), manifest.object, "a field that its kind does not have");
    }
}

fn read<T: serde::de::DeserializeOwned>(manifest: &Manifest) -> T {
    serde_json::from_value(manifest.object.clone()).unwrap()
}

fn name_rules(order: &LaunchOrder) -> Naming {
    kinds::hook_for(&order.spec).naming(order)
}

fn first_name(order: &LaunchOrder) -> Option<String> {
    preferred_name(order, &name_rules(order))
}

fn follows_plan(spec: &WorkloadSpec, settings: &KubernetesSettings) -> bool {
    can_follow_plan(kinds::hook_for(spec), spec, settings)
}
