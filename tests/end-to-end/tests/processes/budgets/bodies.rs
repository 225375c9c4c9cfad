//! Bodies that are costly for their size, which is given in tenths of the largest one.

use serde_json::{Value, json};

pub const JSON: &str = "application/json";
pub const YAML: &str = "application/yaml";

/// A function that enlarges an object.
type Shape = fn(&Value, usize) -> String;

pub const SHAPES: [(&str, Shape); 2] = [
    ("many annotations", |object, tenths| {
        with_metadata(
            object,
            "annotations",
            &mapping(1_600 * tenths, &format!("{:?}", "x".repeat(50))).replace("f:", "a"),
        )
    }),
    ("many fields below a long key", |object, tenths| with_owned_fields(object, 5_000, 1_200 * tenths)),
];

/// Returns a valid object of a kind that is stored.
pub fn object(plural: &str, name: &str) -> Option<Value> {
    let own = "tidewater.dev/v1";
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "i"}]}});
    let (version, kind, spec) = match plural {
        "workloads" => {
            (own, "Workload", json!({"batch": {"command": ["true"], "groups": [{"cpu": 1, "memory": "1Gi"}]}}))
        }
        "resourcepools" => (own, "ResourcePool", json!({})),
        "ownershiprules" => (own, "OwnershipRule", json!({"pool": "default"})),
        "datalocations" => (own, "DataLocation", json!({"size": "1Gi", "clusters": ["north"]})),
        "accessbindings" => {
            (own, "AccessBinding", json!({"role": "viewer", "subjects": [{"kind": "User", "name": "x"}]}))
        }
        "jobs" => ("batch/v1", "Job", json!({"template": template})),
        "cronjobs" => {
            ("batch/v1", "CronJob", json!({"schedule": "@yearly", "jobTemplate": {"spec": {"template": template}}}))
        }
        "scheduledsparkapplications" => {
            let spec = json!({"schedule": "@yearly", "template": object("sparkapplications", name)?["spec"]});
            ("sparkoperator.k8s.io/v1beta2", "ScheduledSparkApplication", spec)
        }
        "rayjobs" => (
            "ray.io/v1",
            "RayJob",
            json!({"entrypoint": "x", "rayClusterSpec": {"headGroupSpec": {"template": template}}}),
        ),
        "sparkapplications" => {
            let spec = json!({"type": "Python", "mode": "cluster", "image": "i", "sparkVersion": "4.0.1",
                "mainApplicationFile": "local:///a.py", "driver": {}, "executor": {}});
            ("sparkoperator.k8s.io/v1beta2", "SparkApplication", spec)
        }
        "services" => ("v1", "Service", json!({"clusterIP": "None", "selector": {"a": "b"}})),
        "configmaps" => return Some(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})),
        "pods" => ("v1", "Pod", template["spec"].clone()),
        "deployments" => {
            let template =
                json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": template["spec"]["containers"]}});
            ("apps/v1", "Deployment", json!({"selector": {"matchLabels": {"a": "b"}}, "template": template}))
        }
        "flocks" => ("birds.example/v1", "Flock", json!({"template": template})),
        _ => return None,
    };
    Some(json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}))
}

/// Returns the definition of `flocks`.
pub fn added_kind() -> Value {
    let spec = json!({
        "apiVersion": "birds.example/v1", "kind": "Flock", "plural": "flocks", "operator": "the shepherd",
        "serving": {"replicas": "/spec/replicas"}, "groups": [{"template": "/spec/template"}],
    });
    json!({"apiVersion": "tidewater.dev/v1", "kind": "WorkloadKind", "metadata": {"name": "flocks.birds.example"}, "spec": spec})
}

fn joined(count: usize, item: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(item)).join(",")
}

fn mapping(count: usize, value: &str) -> String {
    format!("{{{}}}", joined(count, |number| format!(r#""f:{number}":{value}"#)))
}

fn with_metadata(object: &Value, field: &str, text: &str) -> String {
    let mut object = object.clone();
    object["metadata"][field] = json!("@");
    object.to_string().replace(r#""@""#, text)
}

fn with_owned_fields(object: &Value, key_bytes: usize, children: usize) -> String {
    let fields = json!({format!("f:{}", "k".repeat(key_bytes)): "@"});
    let entries = json!([{"manager": "m", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields}]);
    with_metadata(object, "managedFields", &entries.to_string().replace(r#""@""#, &mapping(children, "{}")))
}

pub fn beyond_the_limits(object: &Value) -> [String; 2] {
    [with_owned_fields(object, 200_000, 15_000), with_metadata(object, "deep", &("[".repeat(63) + &"]".repeat(63)))]
}

fn containers(items: &str) -> String {
    format!(r#"{{"spec":{{"template":{{"spec":{{"containers":[{items}]}}}}}}}}"#)
}

pub fn many_containers(tenths: usize) -> String {
    containers(&joined(6_000 * tenths, |number| format!(r#"{{"name":"{number}"}}"#)))
}

pub fn one_container_many_times(tenths: usize) -> String {
    containers(&joined(2_500 * tenths, |number| format!(r#"{{"name":"a","env":[{{"name":"{number}"}}]}}"#)))
}

pub fn ray_job(tenths: usize) -> String {
    let texts = mapping(450 * tenths, r#""""#);
    let amounts = mapping(450 * tenths, "1");
    let options =
        format!(r#""metadata":{texts},"runtime_env":{{"env_vars":{texts}}},"entrypoint_resources":{amounts}"#);
    format!(r#"{{"entrypoint":"x",{options}}}"#)
}

pub fn list(tenths: usize) -> String {
    let items: Value = (0..1_000 * tenths).filter_map(|number| object("workloads", &format!("w{number}"))).collect();
    json!({"kind": "List", "items": items}).to_string()
}

/// Returns documents of 2.5 kB, each of which expands to 180 kB.
pub fn aliases(documents: usize) -> String {
    let command = format!("[&a {}{}]", "x".repeat(2_000), ",*a".repeat(90));
    let spec = format!("{{batch: {{command: {command}, groups: [{{cpu: 1, memory: 1Gi}}]}}}}");
    format!("---\napiVersion: tidewater.dev/v1\nkind: Workload\nmetadata: {{generateName: a}}\nspec: {spec}\n")
        .repeat(documents)
}
