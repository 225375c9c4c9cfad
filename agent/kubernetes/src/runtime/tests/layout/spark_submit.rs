//! The objects of an application that `spark-submit` has sent.

#![allow(clippy::unwrap_used)]

use protocol::control::LaunchOrder;
use serde_json::json;

use super::{of, order, settings};

fn submitted() -> LaunchOrder {
    let arguments = ["driver", "--properties-file", "/opt/spark/conf/spark.properties", "--class", "Pi", "local:///a"];
    let pod = json!({
        "containers": [{"name": "spark-kubernetes-driver", "image": "spark", "args": arguments}],
        "volumes": [{"name": "spark-conf-volume-driver", "configMap": {"name": "conf"}}],
    });
    let properties =
        json!({"spark.app.id": "spark-1", "spark.kubernetes.driver.pod.name": "pi", "spark.executor.instances": "2"});
    let manifest = json!({
        "apiVersion": "sparkoperator.k8s.io/v1beta2", "kind": "SparkApplication",
        "metadata": {"name": "pi", "annotations": {"tidewater.dev/spark-submit": "true"}},
        "spec": {
            "type": "Scala", "image": "spark", "mainApplicationFile": "local:///a", "sparkConf": properties,
            "driver": {"template": {"spec": pod}}, "executor": {},
        },
    });
    let objects = json!([{"kind": "ConfigMap", "metadata": {"name": "conf"}, "data": {"spark.properties": ""}}]);
    let spec = json!({"manifest": manifest, "objects": objects});
    order("pi", spec, &[("driver", &[("n-1", 1)]), ("executors", &[("n-2", 2)])])
}

#[test]
fn driver_reads_the_properties_of_its_attempt() {
    let manifests = of(&submitted(), &settings()).unwrap();
    let driver = manifests.own_pod().unwrap();
    let pod = &driver.object["spec"];
    assert_eq!(pod["containers"][0]["args"][2], "/etc/tidewater/spark/spark.properties");
    assert_eq!(pod["volumes"][0]["configMap"]["name"], manifests.companions[0].name);
    let data = &manifests.objects[0].object["data"];
    let properties = data["spark.properties"].as_str().unwrap();
    for line in [&*format!("spark.kubernetes.driver.pod.name={}\n", driver.name), "spark.app.id=spark-1-2\n"] {
        assert!(properties.contains(line), "{line} is missing in {properties}");
    }
    assert!(data["executor.yaml"].as_str().unwrap().contains(r#""tidewater.dev/group":"executors""#));
}

#[test]
fn withheld_object_fails_the_attempt() {
    let mut order = submitted();
    order.spec.objects[0].content = None;
    let error = of(&order, &settings()).unwrap_err().to_string();
    assert!(error.contains("with ConfigMap conf"), "{error}");
}
