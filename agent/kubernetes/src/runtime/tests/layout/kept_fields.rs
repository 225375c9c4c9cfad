//! Checks that the fields which `manifest::fields` calls kept or extended reach the cluster.

use manifest::fields::{KINDS, Row, Treatment};
use protocol::workload::DefaultRequests;
use serde_json::{Value, json};

use super::{nodes, order, settings};
use crate::runtime::layout::input::PodSecurity;
use crate::runtime::records::launch_context::LaunchContext;
use crate::runtime::tests::lay_out_order;

/// Returns a value for a field. Only the fields that Tidewater reads need their real type.
fn sample(name: &str) -> Value {
    match name {
        "activeDeadlineSeconds" | "backoffLimit" | "cores" | "initialExecutors" | "numOfHosts" => json!(3),
        "coreRequest" | "memory" | "memoryOverhead" | "memoryOverheadFactor" => json!("2"),
        "enabled" | "hostNetwork" | "shareProcessNamespace" => json!(false),
        "completionMode" => json!("NonIndexed"),
        "schedulerName" | "batchScheduler" => json!("default-scheduler"),
        "args" | "command" => json!(["written"]),
        "initContainers" | "sidecars" | "volumeMounts" | "volumes" => json!([{"name": "written"}]),
        "ports" => json!([{"containerPort": 80}]),
        "resourceClaims" => json!([{"name": "written", "resourceClaimName": "written"}]),
        "tolerations" => json!([{"key": "written", "operator": "Exists"}]),
        "headService" => json!({"metadata": {"name": "written"}}),
        "lifecycle" => json!({"preStop": {"sleep": {"seconds": 1}}}),
        "labels" | "nodeSelector" | "rayStartParams" | "securityContext" => json!({"written": "a"}),
        _ => json!("written"),
    }
}

/// Adds all kept and extended fields that an object lacks. Returns the pointer of each, and true if it is kept.
fn fill(object: &mut Value, pointer: &str, rows: &[Row]) -> Vec<(String, bool)> {
    let mut fields = vec![];
    for (row, name) in rows.iter().flat_map(|row| row.names().map(move |name| (row, name))) {
        let pointer = format!("{pointer}/{name}");
        match (&row.treatment, row.inner()) {
            (Treatment::Kept | Treatment::Extended(_), _) => {
                if object[name].is_null() {
                    object[name] = sample(name);
                }
                fields.push((pointer, matches!(row.treatment, Treatment::Kept)));
            }
            (_, Some(inner)) => {
                let mut part = object[name].take();
                let is_list = ["containers", "initContainers", "workerGroupSpecs"].contains(&name);
                fields.extend(fill(&mut part, &if is_list { format!("{pointer}/0") } else { pointer }, inner));
                object[name] = if is_list { json!([part]) } else { part };
            }
            _ => {}
        }
    }
    fields
}

fn includes(actual: &Value, written: &Value) -> bool {
    match (actual, written) {
        (Value::Array(actual), Value::Array(written)) => written.iter().all(|entry| actual.contains(entry)),
        (_, Value::Object(written)) => written.iter().all(|(name, value)| actual[name] == *value),
        _ => actual == written,
    }
}

#[test]
fn kept_fields_reach_the_cluster() {
    let ray = json!({"rayClusterSpec": {"workerGroupSpecs": {"groupName": "workers", "replicas": 1}}});
    let kinds = [
        ("batch/v1", json!({}), &["workers"][..]),
        ("ray.io/v1", ray, &["head", "workers"]),
        ("sparkoperator.k8s.io/v1beta2", json!({}), &["driver", "executors"]),
    ];
    let mut changed = vec![];
    for (table, (version, spec, groups)) in KINDS.into_iter().zip(kinds) {
        let mut written = json!({"apiVersion": version, "kind": table.title, "spec": spec});
        let fields = fill(&mut written, "", table.rows);
        assert!(fields.len() > 50, "{fields:?}");
        assert_eq!(protocol::workload::NativeManifest::new(&written).problems(), []);
        let places: Vec<_> = groups.iter().map(|group| (*group, &[("n1", 1)][..])).collect();
        let mut order = order("mine", json!({"manifest": written}), &places);
        order.spec.manifest.as_mut().unwrap().complete(DefaultRequests::default());
        let context = LaunchContext { object_name: Some("mine".into()), ..nodes::on_gke(&order) };
        let manifests = lay_out_order(&order, &settings(), &context, None, PodSecurity::Usual).unwrap();
        let created = &manifests.objects.iter().find(|made| made.object["kind"] == table.title).unwrap().object;
        for (pointer, is_kept) in fields {
            let expected = written.pointer(&pointer).unwrap();
            let actual = created.pointer(&pointer).unwrap_or(&Value::Null);
            if actual != expected && (is_kept || !includes(actual, expected)) {
                changed.push(format!("{}{pointer}: {expected} became {actual}", table.title));
            }
        }
    }
    assert!(changed.is_empty(), "{changed:#?}");
}
