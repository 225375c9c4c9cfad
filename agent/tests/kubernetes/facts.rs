//! Scheduling facts follow a real API server, while its scheduler binds a volume and allocates a device.

use std::sync::Arc;

use agent::kube::{Facts, FeedSettings, run_with_facts};
use anyhow::{Context, ensure};
use kube::Client;
use kube::api::PostParams;
use kube::core::Request;
use protocol::ids::NodeName;
use protocol::kubernetes::{CountedResource, HOSTNAME, LabelRequirement, NODE_NAME, ObjectFacts, ObjectKind};
use serde_json::{Value, json};
use testbed::Binaries;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::runtime_world::{plane, until};

const DRIVER: &str = "example.com";
const NODE: &str = "gpu-1";
const STORAGE: &str = "/apis/storage.k8s.io/v1";
const RESOURCE: &str = "/apis/resource.k8s.io/v1";

pub async fn follow_the_scheduler(binaries: Arc<Binaries>) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let plane = plane(&binaries, dir.path(), 2).await?;
    let client = plane.client();
    // The first objects are listed, and the others watched.
    create_storage(&client).await?;
    let (published, facts) = watch::channel(Facts::default());
    let (inbox, _inputs) = mpsc::channel(1);
    let stop = CancellationToken::new();
    let _stop_on_drop = stop.clone().drop_guard();
    tokio::spawn(run_with_facts(
        client.clone(),
        FeedSettings::default(),
        inbox,
        published,
        watch::channel(false).1,
        stop,
    ));
    let expect = async |what: &str, holds: &dyn Fn(&Facts) -> Option<bool>| {
        let found = until(what, async || Ok(holds(&facts.borrow()).filter(|holds| *holds))).await;
        found.with_context(|| format!("{:?}", *facts.borrow()))
    };
    expect("the claim can use the volume or the capacity", &|facts| {
        let claim = object(facts, ObjectKind::PersistentVolumeClaim)?;
        let terms = [[LabelRequirement::equals(HOSTNAME, NODE)], [LabelRequirement::equals("rack", "spare")]];
        Some(claim.node_terms == terms && claim.together_by == [NODE_NAME])
    })
    .await?;
    ensure!(facts.borrow().unknown_kinds.is_empty() && facts.borrow().namespaces.contains_key("default"));

    create_devices(&client).await?;
    let runtime_class = json!({"handler": "kata", "overhead": {"podFixed": {"cpu": "250m"}}});
    create(&client, "/apis/node.k8s.io/v1/runtimeclasses", "kata", runtime_class).await?;
    create(&client, "/api/v1/namespaces/default/pods", "database", pod()).await?;
    let node = NodeName::new(NODE)?;
    expect("the pod holds a volume and a device", &|facts| {
        let resources = &facts.nodes.get(&node)?.resources;
        let names = ["attachable-volumes-csi-example.com", "deviceclass.resource.kubernetes.io/nic"];
        Some(names.iter().all(|name| resources.get(*name) == Some(&CountedResource { allocatable: 2, foreign: 1 })))
    })
    .await?;
    expect("both claims are tied to the pod's node", &|facts| {
        let is_tied = |kind, key| Some(object(facts, kind)?.node_terms == [[LabelRequirement::equals(key, NODE)]]);
        Some(is_tied(ObjectKind::PersistentVolumeClaim, HOSTNAME)? && is_tied(ObjectKind::ResourceClaim, NODE_NAME)?)
    })
    .await?;
    expect("the template and the runtime class are known", &|facts| {
        let devices = object(facts, ObjectKind::ResourceClaimTemplate)?.resources.values();
        Some(devices.eq(&[1]) && object(facts, ObjectKind::RuntimeClass)?.overhead_cpu_milli == 250)
    })
    .await?;
    let pod = facts.borrow().nodes[&node].pods[0].clone();
    ensure!(pod.anti_affinity[0].selector == Some(vec![LabelRequirement::equals("app", "db")]), "{pod:?}");
    ensure!(pod.host_ports[0].port == 5432 && pod.objects.len() == 2, "{pod:?}");
    Ok(())
}

/// Returns the only object of a kind.
fn object(facts: &Facts, kind: ObjectKind) -> Option<&ObjectFacts> {
    facts.objects.iter().find(|(key, _)| key.object.kind == kind).map(|(_, facts)| &**facts)
}

async fn create(client: &Client, path: &str, name: &str, mut object: Value) -> anyhow::Result<()> {
    object["metadata"]["name"] = name.into();
    let request = Request::new(path).create(&PostParams::default(), serde_json::to_vec(&object)?)?;
    client.request_text(request).await.map(drop).with_context(|| format!("creating {path}/{name}"))
}

async fn create_storage(client: &Client) -> anyhow::Result<()> {
    let class = json!({"provisioner": DRIVER, "volumeBindingMode": "WaitForFirstConsumer"});
    create(client, &format!("{STORAGE}/storageclasses"), "fast", class).await?;
    create(client, &format!("{STORAGE}/csidrivers"), DRIVER, json!({"spec": {"storageCapacity": true}})).await?;
    let drivers = json!([{"name": DRIVER, "nodeID": NODE, "allocatable": {"count": 2}}]);
    create(client, &format!("{STORAGE}/csinodes"), NODE, json!({"spec": {"drivers": drivers}})).await?;
    let spare =
        json!({"storageClassName": "fast", "capacity": "1Ti", "nodeTopology": {"matchLabels": {"rack": "spare"}}});
    create(client, &format!("{STORAGE}/namespaces/default/csistoragecapacities"), "spare", spare).await?;
    let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [NODE]}]});
    let volume = json!({"spec": {
        "storageClassName": "fast", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
        "csi": {"driver": DRIVER, "volumeHandle": "disk"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }});
    create(client, "/api/v1/persistentvolumes", "disk", volume).await?;
    let claim = json!({"spec": {
        "storageClassName": "fast", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}},
    }});
    create(client, "/api/v1/namespaces/default/persistentvolumeclaims", "data", claim).await
}

async fn create_devices(client: &Client) -> anyhow::Result<()> {
    let expression = "device.driver == 'example.com' && device.attributes['example.com'].speed >= 200";
    let class = json!({"spec": {"selectors": [{"cel": {"expression": expression}}]}});
    create(client, &format!("{RESOURCE}/deviceclasses"), "nic", class).await?;
    let device = |speed| json!({"name": format!("nic-{speed}"), "attributes": {"speed": {"int": speed}}});
    let devices = [100, 200, 400].map(device);
    let pool = json!({"name": NODE, "generation": 1, "resourceSliceCount": 1});
    let slice = json!({"spec": {"driver": DRIVER, "nodeName": NODE, "pool": pool, "devices": devices}});
    create(client, &format!("{RESOURCE}/resourceslices"), "nics", slice).await?;
    let claim = json!({"spec": {"devices": {"requests": [{"name": "nic", "exactly": {"deviceClassName": "nic"}}]}}});
    let namespace = format!("{RESOURCE}/namespaces/default");
    create(client, &format!("{namespace}/resourceclaimtemplates"), "nic", json!({"spec": claim})).await?;
    create(client, &format!("{namespace}/resourceclaims"), "nic", claim).await
}

fn pod() -> Value {
    let term = json!({"topologyKey": HOSTNAME, "labelSelector": {}, "matchLabelKeys": ["app"]});
    json!({"metadata": {"labels": {"app": "db"}}, "spec": {
        "containers": [{"name": "main", "image": "database", "ports": [{"containerPort": 5432, "hostPort": 5432}]}],
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}},
        "tolerations": [{"operator": "Exists"}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        "resourceClaims": [{"name": "nic", "resourceClaimName": "nic"}],
    }})
}
