//! One case for each filter of kube-scheduler. Enough GPUs are free, but the filter leaves room for only part of the
//! gang. The names of workloads contain none of the words that are expected of `why`.

use anyhow::ensure;
use serde_json::{Value, json};

use super::cases::{Case, two_nodes};
use super::layout::Layout;
use super::objects::{
    FABRIC, Gang, HOST, HUGE_PAGES, ZONE, labels, local_volume, merged, node, object, offering, volume, zonal_volume,
};
use super::scenario::Scenario;

const EFA: &str = "vpc.amazonaws.com/efa";

pub const CASES: &[Case] = &[
    ("node label", node_label),
    ("anti-affinity", anti_affinity),
    ("extended resource", extended_resource),
    ("huge pages", huge_pages),
    ("zonal volume", zonal_claim),
    ("ephemeral volumes", ephemeral_volumes),
    ("resource claim", resource_claim),
    ("spread", spread),
    ("missing claim and foreign pods", other_objects),
];

/// Checks that a gang waits with these words until there is a third node with these fields.
fn needs_third_node(scene: &Scenario<'_>, gang: &Gang, words: &str, fields: Value) -> anyhow::Result<()> {
    scene.submit(gang)?;
    scene.is_blocked(&gang.name, words)?;
    scene.cluster.add_nodes(&[node(&format!("{}-c", gang.name), 8, fields)])?;
    scene.lands(&gang.name, 1).map(drop)
}

fn node_label(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    let [_, unlabelled] = two_nodes(scene, name, [labels(json!({FABRIC: "ib"})), json!({})])?;
    scene.submit(&Gang::new(name, 2, 8).select(FABRIC, "ib"))?;
    scene.is_blocked(name, FABRIC)?;
    scene.cluster.patch("Node", &unlabelled, labels(json!({FABRIC: "ib"})))?;
    scene.lands(name, 1).map(drop)
}

fn anti_affinity(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    two_nodes(scene, name, [json!({}), json!({})])?;
    let gang = Gang::new(name, 3, 2).anti_affinity(HOST, json!({"app": name}));
    needs_third_node(scene, &gang, "anti-affinity", json!({}))
}

fn extended_resource(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    let adapters = offering(json!({EFA: "4"}));
    two_nodes(scene, name, [adapters.clone(), adapters])?;
    scene.submit(&Gang::new("first", 1, 2).limit(EFA, "4"))?;
    scene.submit(&Gang::new(name, 2, 2).limit(EFA, "4"))?;
    scene.lands("first", 1)?;
    scene.is_blocked(name, EFA)?;
    scene.api.cancel("first")?;
    scene.lands(name, 1).map(drop)
}

fn huge_pages(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    let pages = offering(json!({HUGE_PAGES: "8Gi"}));
    two_nodes(scene, name, [pages.clone(), json!({})])?;
    needs_third_node(scene, &Gang::new(name, 2, 8).limit(HUGE_PAGES, "4Gi"), HUGE_PAGES, pages)
}

fn zonal_claim(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    let zone = labels(json!({ZONE: "b"}));
    scene.cluster.add_volume(&zonal_volume("corpus", "b"))?;
    two_nodes(scene, name, [zone.clone(), json!({})])?;
    needs_third_node(scene, &Gang::new(name, 2, 8).claim("corpus"), "corpus", zone)
}

/// One node has a single volume, and that of the other is too small.
fn ephemeral_volumes(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    let class = json!({"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"});
    scene.cluster.create(&object("storage.k8s.io/v1", "StorageClass", "nvme", class))?;
    let add_volume = |name: &str, node: &str, size: &str| {
        let spec = json!({"spec": {"storageClassName": "nvme", "capacity": {"storage": size}}});
        scene.cluster.create(&merged(local_volume(name, node), spec))
    };
    let nodes = two_nodes(scene, name, [json!({}), json!({})])?;
    add_volume("first", &nodes[0], "500G")?;
    add_volume("small", &nodes[1], "1Gi")?;
    let claim = json!({"storageClassName": "nvme", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "500G"}}});
    let volumes = json!({"volumes": [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}}]});
    scene.submit(&Gang::new(name, 2, 1).spec(volumes))?;
    scene.is_blocked(name, "too few volumes of the class nvme")?;
    scene.is_blocked(name, "from StorageClass nvme")?;
    add_volume("second", &nodes[0], "1Ti")?;
    scene.lands(name, 1).map(drop)
}

fn resource_claim(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    const DRIVER: &str = "channel.example.org";
    let of_kind = |kind, name: &str, spec: Value| object("resource.k8s.io/v1", kind, name, json!({"spec": spec}));
    let add_device = |node: &str| {
        let pool = json!({"name": node, "generation": 1, "resourceSliceCount": 1});
        let spec = json!({"driver": DRIVER, "nodeName": node, "pool": pool, "devices": [{"name": "channel-0"}]});
        scene.cluster.create(&of_kind("ResourceSlice", node, spec))
    };
    let selector = json!({"cel": {"expression": format!("device.driver == '{DRIVER}'")}});
    scene.cluster.create(&of_kind("DeviceClass", DRIVER, json!({"selectors": [selector]})))?;
    let nodes = two_nodes(scene, name, [json!({}), json!({})])?;
    add_device(&nodes[0])?;
    let request = json!({"name": "channel", "exactly": {"deviceClassName": DRIVER}});
    let template = of_kind("ResourceClaimTemplate", "channel", json!({"spec": {"devices": {"requests": [request]}}}));
    let claims = json!({"resourceClaims": [{"name": "channel", "resourceClaimTemplateName": "channel"}]});
    scene.submit_file(&Gang::new(name, 2, 4).spec(claims), &[template])?;
    scene.is_blocked(name, DRIVER)?;
    add_device(&nodes[1])?;
    ensure!(scene.lands(name, 1)? == nodes, "two members share one device");
    Ok(())
}

/// The second zone has room for one member, so the first may have only two of the four.
fn spread(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    let zone = labels(json!({ZONE: "b"}));
    scene.cluster.add_nodes(&[node("large", 8, json!({})), node("small", 2, zone.clone())])?;
    scene.sync()?;
    let gang = Gang::new(name, 4, 2).spread(ZONE, &[name], json!({}));
    needs_third_node(scene, &gang, "spread", zone)?;
    super::spread::check(&gang, &Layout::read(&scene.cluster)?)
}

fn other_objects(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    let [first, _] = two_nodes(scene, name, [json!({}), json!({})])?;
    let cluster = &scene.cluster;
    let foreign = |name| Gang::new(name, 1, 0).spec(json!({"nodeName": first}));
    cluster.create(&foreign("server").host_port(8080, "TCP").foreign_pod())?;
    cluster.create(&foreign("loner").anti_affinity(ZONE, json!({"app": "noisy"})).foreign_pod())?;
    scene.sync()?;
    let gangs = [
        (Gang::new("listener", 2, 1).host_port(8080, "TCP"), "host port"),
        (Gang::new("noisy", 2, 1), "anti-affinity"),
        (Gang::new("follower", 2, 1).affinity(HOST, json!({"app": "cache"})), "affinity"),
        (Gang::new("reader", 2, 1).claim("weights"), "weights"),
    ];
    for (gang, words) in &gangs {
        scene.submit(gang)?;
        scene.is_blocked(&gang.name, words)?;
    }
    cluster.delete("Pod", "server")?;
    cluster.delete("Pod", "loner")?;
    cluster.create(&foreign("cache").foreign_pod())?;
    cluster.add_volume(&volume("weights", "ReadWriteMany"))?;
    gangs.iter().try_for_each(|(gang, _)| scene.lands(&gang.name, 1).map(drop))
}
