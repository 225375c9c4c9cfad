//! The requests of `spark-submit`.

use protocol::control::AttemptState;

use super::*;

const PROPERTIES: &str =
    "spark.driver.host=pi-svc.default.svc\nspark.master=k8s\\://a\nspark.kubernetes.container.image=spark\n";

fn driver() -> Value {
    let arguments =
        ["driver", "--properties-file", "/opt/spark/conf/spark.properties", "--class", "Pi", "local:///pi.jar"];
    let container = json!({
        "name": "spark-kubernetes-driver", "image": "spark", "args": arguments,
        "resources": {"requests": {"cpu": "1", "memory": "1408Mi"}},
        "volumeMounts": [{"name": "spark-conf-volume-driver", "mountPath": "/opt/spark/conf"}],
    });
    let volume = json!({"name": "spark-conf-volume-driver", "configMap": {"name": "pi-conf"}});
    let spec = json!({"containers": [container], "volumes": [volume]});
    manifest(
        "pods",
        "pi-driver",
        json!({"metadata": {"labels": {"spark-role": "driver", "tidewater.dev/pool": "default"}}, "spec": spec}),
    )
}

impl Fleet {
    /// Sends a driver, its Service and its properties. Returns the answer to the last.
    async fn spark_submit(&self, properties: &str) -> Answer {
        let pod = self.create(PODS, &driver()).await;
        self.create(SERVICES, &owned_by(service("pi-svc", driver()["metadata"]["labels"].take()), &pod)).await;
        assert_eq!(self.core.place().await, 0);
        let conf = config_map("pi-conf", json!({"spark.properties": format!("{PROPERTIES}{properties}")}));
        self.send("POST", CONFIG_MAPS, &owned_by(conf, &pod)).await
    }
}

#[tokio::test]
async fn executors_count_in_the_gang_of_their_driver() {
    let fleet = Fleet::start().await;
    let gpus = "spark.executor.resource.gpu.amount=2\nspark.executor.resource.gpu.vendor=nvidia.com\n";
    let answer = fleet.spark_submit(&format!("spark.executor.instances=3\n{gpus}")).await;
    assert_eq!(answer.code, 201, "{}", answer.body);
    let order = fleet.launch().await;
    let gang = order.placement.iter().map(|group| (group.group.as_str(), group.members(), group.each.gpu_milli));
    assert_eq!(Vec::from_iter(gang), [("driver", 1, 0), ("executors", 3, 2_000)]);
    assert!(order.spec.objects.len() == 2 && order.spec.objects.iter().all(|object| object.content.is_some()));
    let template = order.spec.manifest.as_ref().unwrap().object()["spec"]["driver"]["template"].take();
    assert_eq!(order.spec.objects[1].object().unwrap()["spec"]["selector"], template["metadata"]["labels"]);

    fleet.core.report("default/pi-driver", AttemptState::Running).await;
    assert_eq!(fleet.names(&format!("{PODS}?labelSelector=spark-role=executor")).await.len(), 3);
    let path = format!("{PODS}/pi-driver");
    assert_eq!(fleet.patch(&path, json!({"metadata": {"labels": {"a": "b"}}})).await["status"]["phase"], "Running");
    fleet.core.report("default/pi-driver", failure(7)).await;
    let ended = fleet.get(&path).await;
    assert_eq!(ended["status"]["phase"], "Failed");
    assert_eq!(ended["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 7);
    assert!(fleet.state().await.objects.is_empty());
}

#[tokio::test]
async fn driver_has_two_executors_by_default() {
    let fleet = Fleet::start().await;
    fleet.spark_submit("").await;
    assert_eq!(fleet.launch().await.placement[1].members(), 2);
}

#[tokio::test]
async fn driver_never_runs_without_valid_properties() {
    let fleet = Fleet::start().await;
    let refusal = fleet.spark_submit("spark.executor.memory=much\n").await.failure(422, "Invalid");
    assert!(refusal.contains("spark.properties") && refusal.contains("write 512m or 2g"), "{refusal}");
    assert_eq!(fleet.core.place().await, 0);
    let why = fleet.api.get(&format!("{WORKLOADS}/pi-driver/explain")).await.json();
    assert!(why["summary"].as_str().unwrap().contains("waits for spark-submit"), "{why}");
    fleet.delete(&format!("{PODS}/pi-driver")).await;
    assert!(fleet.state().await.objects.is_empty());
}

#[tokio::test]
async fn long_name_is_refused_in_the_terms_of_spark() {
    let fleet = Fleet::start().await;
    let mut pod = driver();
    pod["metadata"]["name"] = json!("a".repeat(64));
    assert!(fleet.send("POST", PODS, &pod).await.failure(422, "Invalid").contains("shorten --name to 39"));
}
