//! Clusters that grow from zero. The API servers, controllers and schedulers are Kubernetes' own. The test plays
//! the autoscalers; `bench scale-up` has the real Karpenter.

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::{FakeNodes, Settings, Tool};

use super::api::{Api, text};
use super::deploy::Kubectl;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::Federation;
use super::planes::{gang, made, programs, runtime, with_h100_nodes};
use crate::TestResult;

const NAMESPACE: &str = "--namespace=tidewater-placeholders";
const POOL: (&str, &str) = ("example.com/pool", "gpu");

fn cluster(name: &str, price: u32) -> String {
    format!(
        "[[cluster]]\nname = '{name}'\nregion = 'eu'\n[[cluster.node-group]]\nname = 'gpu'\nselector = {{'{}' = '{}'}}\n\
         sku = 'H100'\ngpus = 8\ncpu = 190\nmemory = '1Ti'\nmax = 16\nprice = {price}\nboot-time = '5s'\ntimeout = '10m'\n",
        POOL.0, POOL.1
    )
}

/// The Cluster Autoscaler's kind, without its schema.
fn provisioning_requests() -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "provisioningrequests.autoscaling.x-k8s.io"},
        "spec": {
            "group": "autoscaling.x-k8s.io", "scope": "Namespaced",
            "names": {"kind": "ProvisioningRequest", "plural": "provisioningrequests"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    })
}

fn deliver(kubectl: &Kubectl<'_>, numbers: std::ops::Range<u32>) -> anyhow::Result<()> {
    let nodes = FakeNodes { labels: [(POOL.0.into(), POOL.1.into())].into(), ..FakeNodes::h100("new", 0) };
    kubectl.give(&["create", "-f", "-"], &Vec::from_iter(numbers.map(|number| json!(nodes.node(number))))).map(drop)
}

/// Waits until the namespace of placeholders has this many objects of a kind.
fn until_objects(kubectl: &Kubectl<'_>, kind: &str, count: usize) -> anyhow::Result<Vec<Value>> {
    wait_for(&format!("{count} {kind}"), TIMEOUT, || {
        Ok(kubectl.get(&[kind, NAMESPACE])?["items"].as_array().cloned().filter(|items| items.len() == count))
    })
}

/// Sets the condition of a ProvisioningRequest.
fn answer(kubectl: &Kubectl<'_>, name: &str, condition: Value) -> anyhow::Result<()> {
    let patch = json!({"status": {"conditions": [condition]}}).to_string();
    kubectl.run(&["patch", "provisioningrequest", name, NAMESPACE, "--type=merge", "--patch", &patch]).map(drop)
}

/// Writes an event as the Cluster Autoscaler does.
fn record(kubectl: &Kubectl<'_>, object: Value, reason: &str, message: &str) -> anyhow::Result<()> {
    let event = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"generateName": "event-", "namespace": object["namespace"]},
        "type": if object["kind"] == "Pod" { "Normal" } else { "Warning" },
        "involvedObject": object, "source": {"component": "cluster-autoscaler"}, "reason": reason, "message": message,
    });
    kubectl.give(&["create", "-f", "-"], &[event]).map(drop)
}

struct User<'a> {
    test_env: &'a TestEnvironment,
    api: Api,
}

impl User<'_> {
    fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        Ok(self.test_env.run(&[&["--server", &self.api.places()[0]], arguments].concat())?.with_code(0)?.out)
    }

    fn submit(&self, workload: &Value) -> anyhow::Result<()> {
        self.run(&["submit", "-f", &self.test_env.write("job.yaml", &workload.to_string())?]).map(drop)
    }

    fn until_printed(&self, arguments: &[&str], words: &str) -> anyhow::Result<()> {
        wait_for(words, TIMEOUT, || Ok(self.run(arguments)?.contains(words).then_some(())))
            .with_context(|| self.run(arguments).unwrap_or_default())
    }

    fn until_running(&self, name: &str, cluster: &str) -> anyhow::Result<()> {
        self.api.until(name, &["Running"], TIMEOUT).with_context(|| self.run(&["why", name]).unwrap_or_default())?;
        let attempts = self.api.workload(name)?["status"]["attempts"].take();
        ensure!(attempts[0]["cluster"] == cluster && attempts[1].is_null(), "{attempts:#}");
        Ok(())
    }
}

/// `north` is cheaper and takes ProvisioningRequests. `south` takes placeholders.
pub fn short_delivery_moves_on(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let settings = |name| Settings::with_fake_nodes(test_env.path(name));
    let binaries = programs(&[settings("north").tools(), vec![Tool::Kubectl]].concat())?;
    let runtime = runtime()?;
    let north_plane = runtime.block_on(with_h100_nodes(&binaries, settings("north"), 0))?;
    let south_plane = runtime.block_on(with_h100_nodes(&binaries, settings("south"), 0))?;
    runtime.block_on(north_plane.serve(&[provisioning_requests()]))?;
    let north = Kubectl::of(test_env, &binaries, &north_plane)?;
    let south = Kubectl::of(test_env, &binaries, &south_plane)?;
    let fleet = cluster("north", 30) + &cluster("south", 40);
    let mut federation = Federation::prepare_of(test_env, 1, &["north", "south"], &fleet)?;
    federation.kubeconfigs = vec![north_plane.kubeconfig(), south_plane.kubeconfig()];
    let arguments = "--pod-annotation testbed.tidewater.dev/runs-for=1h --lease-duration 8s --lease-renew-deadline 6s";
    federation.agent_arguments = arguments.split(' ').map(str::to_owned).collect();
    let mut federation = federation.start_all()?;
    let user = User { test_env, api: federation.another_api()? };

    user.submit(&gang("big", (8, 8)))?;
    let request = until_objects(&north, "provisioningrequests", 1)?.remove(0);
    let template = until_objects(&north, "podtemplates", 1)?.remove(0);
    let expected = json!([{"podTemplateRef": {"name": template["metadata"]["name"]}, "count": 8}]);
    ensure!(request["spec"]["podSets"] == expected, "{request:#}");
    let name = text(&request["metadata"]["name"]);
    let answer = |condition: Value| answer(&north, &name, condition);
    answer(json!({"type": "Accepted", "status": "True"}))?;
    let status = json!({"kind": "ConfigMap", "namespace": "kube-system", "name": "cluster-autoscaler-status"});
    record(&north, status, "ScaleUpFailed", "the zone has no more machines")?;
    deliver(&north, 0..5)?;
    user.until_printed(&["why", "big"], "the zone has no more machines")?;
    user.until_printed(&["why", "big"], "5 of 8 have arrived")?;
    user.until_printed(&["forecast", "big"], "3 new nodes")?;
    let group = user.api.get("/capacity")?["nodeGroups"][0].take();
    ensure!(group["held"] == 5 && group["incoming"] == 3 && group["possible"] == 8, "{group:#}");
    until_objects(&south, "pods", 0)?;

    answer(json!({"type": "BookingExpired", "status": "True"}))?;
    wait_for("a new booking", TIMEOUT, || {
        let current = until_objects(&north, "provisioningrequests", 1)?.remove(0);
        Ok((current["metadata"]["uid"] != request["metadata"]["uid"]).then_some(()))
    })?;
    let namespace = text(&request["metadata"]["namespace"]);
    let pod = format!("{name}-0-0");
    let invented = json!({"kind": "Pod", "namespace": namespace, "name": pod, "uid": format!("{namespace}/{pod}")});
    record(&north, invented, "NotTriggerScaleUp", "1 in backoff")?;
    answer(
        json!({"type": "Provisioned", "status": "False", "reason": "CapacityIsNotFound", "message": "out of stock"}),
    )?;
    until_objects(&south, "pods", 8)?;
    until_objects(&north, "provisioningrequests,podtemplates", 0)?;
    user.until_printed(&["capacity"], "out of stock); NotTriggerScaleUp: 1 in backoff")?;

    deliver(&south, 0..4)?;
    federation.kill_agent(1);
    federation.kill_coordinator(1);
    federation.start_coordinator(1)?;
    federation.start_agent(1)?;
    federation.until_cluster("south", "Ready")?;
    user.until_printed(&["why", "big"], "4 of 8 have arrived")?;
    // Its placeholders are ready to take the nodes that those of `big` leave.
    user.submit(&gang("next", (6, 8)))?;
    until_objects(&south, "pods", 14)?;
    let created = made(&south_plane, "create", "pods")?.len();
    ensure!(created == 14, "{created} placeholders were created");
    deliver(&south, 4..8)?;
    user.until_running("big", "south")?;
    until_objects(&south, "pods", 6)?;
    deliver(&south, 8..14)?;
    user.until_running("next", "south")?;
    until_objects(&south, "pods", 0)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// The cheaper group's request gets no answer, as without `--enable-provisioning-requests`. The other group has GKE's
/// queued provisioning. The event and the condition follow the sources of the Cluster Autoscaler and GKE's manual.
pub fn waits_are_explained(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let settings = Settings::with_fake_nodes(test_env.path("north"));
    let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
    let runtime = runtime()?;
    let plane = runtime.block_on(with_h100_nodes(&binaries, settings, 0))?;
    runtime.block_on(plane.serve(&[provisioning_requests()]))?;
    let kubectl = Kubectl::of(test_env, &binaries, &plane)?;
    let queued = format!(
        "[[cluster.node-group]]\nname = 'queued'\nselector = {{'{}' = 'queued'}}\nsku = 'H100'\ngpus = 8\ncpu = 190\n\
         memory = '1Ti'\nmax = 16\nprice = 40\nboot-time = '1h'\nprovisioning-class = 'queued-provisioning.gke.io'\n\
         provisioning-parameters = {{maxRunDurationSeconds = '3600'}}\n",
        POOL.0
    );
    let fleet = cluster("north", 30).replace("'10m'", "'45s'") + &queued;
    let mut federation = Federation::prepare_of(test_env, 1, &["north"], &fleet)?;
    federation.kubeconfigs = vec![plane.kubeconfig()];
    let mut federation = federation.start_all()?;
    let user = User { test_env, api: federation.another_api()? };

    user.submit(&gang("big", (1, 8)))?;
    let placeholder = until_objects(&kubectl, "pods", 1)?.remove(0)["metadata"].take();
    until_objects(&kubectl, "provisioningrequests", 0)?;
    let cause = "pod didn't trigger scale-up: 1 in backoff after failed scale-up";
    let pod = json!({
        "kind": "Pod", "namespace": placeholder["namespace"], "name": placeholder["name"], "uid": placeholder["uid"],
    });
    record(&kubectl, pod, "NotTriggerScaleUp", cause)?;
    user.until_printed(&["why", "big"], cause)?;

    let request = until_objects(&kubectl, "provisioningrequests", 1)?.remove(0);
    user.until_printed(&["capacity"], cause)?;
    ensure!(request["spec"]["provisioningClassName"] == "queued-provisioning.gke.io", "{request:#}");
    ensure!(request["spec"]["parameters"] == json!({"maxRunDurationSeconds": "3600"}), "{request:#}");
    let template = until_objects(&kubectl, "podtemplates", 1)?.remove(0);
    ensure!(template.to_string().contains("cloud.google.com/gke-queued"), "{template:#}");
    let waiting = json!({"type": "Provisioned", "status": "False", "reason": "QuotaExceeded", "message": "waiting"});
    answer(&kubectl, &text(&request["metadata"]["name"]), waiting)?;
    user.until_printed(&["why", "big"], "QuotaExceeded: waiting")?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
