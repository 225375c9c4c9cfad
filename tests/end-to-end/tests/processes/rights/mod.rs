//! The agent's rights in its cluster. The test compares the rights that `deploy/agent/access`
//! grants with the requests of an agent that runs all kinds of workloads with that service
//! account's token. No right may be missing or unnecessary.
//!
//! kwok simulates the nodes, and this test the operators of Ray and Spark. Some requests (`get`)
//! are only necessary after a restart, so the agent is killed while all workloads run.

mod fabric;
mod kinds;

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};
use testbed::control_plane::Audit;
use testbed::{ControlPlane, FakeNodes, Settings, Tool};

use super::api::{Api, phase, text};
use super::deploy::{AGENT, Kubectl, NAMESPACE};
use super::environment::{TIMEOUT, TestEnvironment};
use super::federation::{CLUSTERS, Federation, free_port};
use super::planes::{programs, runtime, with_h100_nodes};
use super::pod_policy;
use super::program::Program;
use crate::TestResult;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const NODES: u32 = 2;
const SPARK: &str = "sparkapplications.sparkoperator.k8s.io";
/// The prefix of the node whose devices are allocated by claims. The node role belongs to the first
/// one by name.
const CLAIMABLE: &str = "with-claims";
/// The workload that runs there.
const CLAIMED: &str = "claimed";

/// A verb on a resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Right {
    verb: String,
    resource: String,
    group: String,
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dot = if self.group.is_empty() { "" } else { "." };
        write!(f, "{} {}{dot}{}", self.verb, self.resource, self.group)
    }
}

/// The granted rights.
#[derive(Debug, Clone, Default)]
struct Granted {
    everywhere: BTreeSet<Right>,
    /// Additional rights in the agent's own namespace.
    at_home: BTreeSet<Right>,
}

/// The used rights, each with true for those in the agent's own namespace.
type Used = BTreeSet<(Right, bool)>;

/// Returns an error with the missing and the unnecessary rights.
fn compare(granted: &Granted, used: &Used) -> Result<(), String> {
    let (mut missing, mut spare) = (BTreeSet::new(), granted.clone());
    for (right, at_home) in used {
        if granted.everywhere.contains(right) {
            spare.everywhere.remove(right);
        } else if *at_home && granted.at_home.contains(right) {
            spare.at_home.remove(right);
        } else {
            missing.insert(right.to_string());
        }
    }
    let spare: Vec<String> = spare.everywhere.iter().chain(&spare.at_home).map(Right::to_string).collect();
    match (missing.is_empty(), spare.is_empty()) {
        (true, true) => Ok(()),
        _ => Err(format!("missing: {missing:?}; granted and not used: {spare:?}")),
    }
}

/// Returns the individual rights of a role.
fn rights(role: &Value) -> anyhow::Result<BTreeSet<Right>> {
    let mut found = BTreeSet::new();
    for rule in role["rules"].as_array().context("a role has rules")? {
        let all = |field: &str| {
            let texts = rule[field].as_array().map(Vec::as_slice).unwrap_or_default().iter();
            texts.map(|text| text.as_str().unwrap_or_default().to_owned()).collect::<Vec<_>>()
        };
        let narrowed = ["resourceNames", "nonResourceURLs"].iter().any(|field| !rule[*field].is_null());
        ensure!(
            !narrowed && !rule.to_string().contains('*'),
            "this test does not know what this rule comes to: {rule}"
        );
        for (group, resource) in all("apiGroups").iter().flat_map(|g| all("resources").into_iter().map(move |r| (g, r)))
        {
            found.extend(all("verbs").into_iter().map(|verb| Right {
                verb,
                resource: resource.clone(),
                group: group.clone(),
            }));
        }
    }
    Ok(found)
}

/// Tests the comparison itself: it reports a missing and an unnecessary right.
pub fn finds_faults(_: &TestEnvironment) -> anyhow::Result<TestResult> {
    let rules = json!({"rules": [{"apiGroups": [""], "resources": ["pods", "services"], "verbs": ["list", "get"]}]});
    let own = json!({"rules": [{"apiGroups": ["batch"], "resources": ["jobs"], "verbs": ["update"]}]});
    let whole = Granted { everywhere: rights(&rules)?, at_home: rights(&own)? };
    let used: Used = whole.everywhere.iter().map(|r| (r.clone(), false)).collect();
    let used: Used = used.into_iter().chain(whole.at_home.iter().map(|r| (r.clone(), true))).collect();
    ensure!(used.len() == 5 && compare(&whole, &used).is_ok());
    for (right, at_home) in &used {
        let (mut less, mut unused) = (whole.clone(), used.clone());
        less.everywhere.remove(right);
        less.at_home.remove(right);
        let error = compare(&less, &used).err().with_context(|| format!("{right} is not missed"))?;
        ensure!(error.starts_with(&format!("missing: {{\"{right}\"}}")), "{error}");
        unused.remove(&(right.clone(), *at_home));
        let error = compare(&whole, &unused).err().with_context(|| format!("{right} is not spare"))?;
        ensure!(error.ends_with(&format!("not used: [\"{right}\"]")), "{error}");
    }
    // A right that is granted only in the agent's own namespace is missing elsewhere.
    let elsewhere: Used = used.iter().map(|(right, _)| (right.clone(), false)).collect();
    ensure!(compare(&whole, &elsewhere).is_err_and(|error| error.contains("missing: {\"update jobs.batch\"}")));
    ensure!(rights(&json!({"rules": [{"apiGroups": ["*"], "resources": ["pods"], "verbs": ["get"]}]})).is_err());
    Ok(TestResult::Passed)
}

/// An agent with the rights of `deploy/agent/access` needs all of them, and no more.
pub fn all_and_no_more(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let binaries = programs(&[Settings::with_fake_nodes("").tools(), vec![Tool::Kubectl]].concat())?;
    let mut node_claims = crate::kinds::samples::open_crd("karpenter.sh/v1", "NodeClaim", "nodeclaims");
    node_claims["spec"]["scope"] = json!("Cluster");
    let others = vec![crate::compute_domains::crd(), node_claims];
    let definitions = [binaries.operators_resources()?, kinds::crds().into(), others].concat();
    let runtime = runtime()?;
    let settings = Settings { audit: Audit::Everything, ..Settings::with_fake_nodes(test_env.path("plane")) };
    let plane = runtime.block_on(async {
        let plane = with_h100_nodes(&binaries, settings.with_device_taints(), NODES).await?;
        FakeNodes { gpus: 0, ..FakeNodes::h100(CLAIMABLE, 1) }.make(&plane.client()).await?;
        plane.serve(&definitions).await?;
        anyhow::Ok(plane)
    })?;
    let kubectl = Kubectl::of(test_env, &binaries, &plane)?;
    kubectl.install("namespace")?;
    kubectl.install("agent/access")?;
    let granted = Granted {
        everywhere: rights(&kubectl.get(&["clusterrole", "tidewater-agent"])?)?,
        at_home: rights(&kubectl.get(&["role", "agent", "--namespace", NAMESPACE])?)?,
    };

    kubectl.install("node")?;
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.kubeconfigs = vec![kubectl.kubeconfig_of(NAMESPACE, "agent")?];
    let port = free_port()?;
    federation.listen_nodes = Some(port);
    federation.agent_arguments = ["--node-account", "tidewater-nodes/node"].map(str::to_owned).into();
    federation.coordinator_arguments = ["--workload-issuer", "https://tidewater.example"].map(str::to_owned).into();
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    let scene = Scenario { test_env, plane: &plane, kubectl, api: federation.another_api()? };
    scene.until("the agent's cluster as Ready", || {
        Ok((scene.api.cluster_phase(CLUSTERS[0])? == "Ready").then_some(()))
    })?;
    let mut node = scene.node(port)?;
    let user = Kubectl::at(test_env, &binaries, &scene.api.places()[0])?;
    scene.begin(&user)?;
    scene.begin_kinds(&user)?;
    scene.begin_fabric()?;
    scene.begin_claimed()?;
    federation.kill_agent(0);
    federation.start_agent(0)?;
    for resource in ["jobs", "services", "rayjobs", "configmaps", "sparkapplications", "resourceclaimtemplates"] {
        scene.until_used("get", resource)?;
    }
    // Secrets with tokens are updated without a previous read.
    scene.until_used("update", "secrets")?;
    scene.end_fabric()?;
    scene.end_kinds(&user)?;
    scene.end()?;
    node.terminate()?;
    let used = scene.used()?;
    compare(&granted, &used).map_err(anyhow::Error::msg)?;
    scene.policies_hold(&federation.kubeconfigs[0])?;
    pod_policy::holds(&scene.kubectl)?;
    eprintln!(
        "    {} rights everywhere and {} in its own namespace, each of them used",
        granted.everywhere.len(),
        granted.at_home.len()
    );
    federation.stop()?;
    plane.stop();
    Ok(TestResult::Passed)
}

/// The cluster and the workloads of the test.
struct Scenario<'w> {
    test_env: &'w TestEnvironment,
    plane: &'w ControlPlane,
    kubectl: Kubectl<'w>,
    api: Api,
}

impl Scenario<'_> {
    /// Checks that the API server denies with the agent's token what only an attacker would try, and
    /// allows what the agent does.
    fn policies_hold(&self, agent: &Path) -> anyhow::Result<()> {
        let secret = |name: &str, kind: &str, labels: Value| {
            let metadata = json!({"name": name, "namespace": "crowded", "labels": labels});
            json!({"apiVersion": "v1", "kind": "Secret", "type": kind, "metadata": metadata})
        };
        let (own, none) = (json!({"tidewater.dev/attempt": "a-1"}), json!({}));
        self.kubectl.give(&["create", "-f", "-"], &[secret("password", "Opaque", none.clone())])?;
        let pod = json!({"containers": [{"name": "c", "image": "i"}], "restartPolicy": "Never"});
        let job = |namespace: &str| {
            json!({
                "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j", "namespace": namespace},
                "spec": {"template": {"spec": pod}},
            })
        };
        self.kubectl.run(&["run", "theirs", "--image", "none", "--namespace", "sparks"])?;
        let agent = self.kubectl.with_kubeconfig(agent);
        agent.give(&["create", "-f", "-"], &[job("crowded"), secret("token", "Opaque", own.clone())])?;
        agent.run(&["delete", "secret", "token", "--namespace", "crowded", "--wait=false"])?;
        let (of_control_plane, of_others) =
            ("belongs to a control plane", "only create, replace and delete the Secrets");
        let mut token = secret("token", "kubernetes.io/service-account-token", own.clone());
        token["metadata"]["annotations"] = json!({"kubernetes.io/service-account.name": "default"});
        let denied = [
            (agent.give(&["create", "-f", "-"], &[job("kube-system")]), of_control_plane),
            (agent.give(&["create", "-f", "-"], &[job("tidewater")]), of_control_plane),
            (agent.give(&["create", "-f", "-"], &[job("tidewater-nodes")]), of_control_plane),
            (agent.give(&["create", "-f", "-"], &[secret("other", "Opaque", none)]), of_others),
            (agent.give(&["create", "-f", "-"], &[token]), of_others),
            (agent.run(&["delete", "secret", "password", "--namespace", "crowded", "--wait=false"]), of_others),
            (agent.run(&["label", "pod", "theirs", "a=b", "--namespace", "sparks"]), "wait at its scheduling gate"),
            (agent.run(&["exec", "theirs", "--namespace", "sparks", "--", "true"]), "only run in namespaces of jobs"),
            (agent.give(&["replace", "-f", "-"], &[secret("password", "Opaque", own)]), of_others),
        ];
        for (place, (result, expected)) in denied.into_iter().enumerate() {
            let error = result.err().with_context(|| format!("request {place} was not denied"))?;
            ensure!(format!("{error:#}").contains(expected), "request {place}: {error:#}");
        }
        self.objects_of_others_are_safe(&agent)
    }
}

/// Returns the reference to an object whose controller creates another one.
fn controller(object: &Value) -> Value {
    let (name, uid) = (&object["metadata"]["name"], &object["metadata"]["uid"]);
    json!({"apiVersion": object["apiVersion"], "kind": object["kind"], "name": name, "uid": uid, "controller": true})
}

/// Returns the workloads with their namespaces, names and specifications. The agent itself creates
/// the namespace of the Ray workload.
fn workloads() -> [(&'static str, &'static str, Value); 6] {
    let each = json!({"cpu": 1, "memory": "1Gi"});
    let group = |name: &str, count: u32| json!({"name": name, "count": count, "cpu": 1, "memory": "1Gi"});
    let mut with_gpu = group("w", 1);
    (with_gpu["gpus"], with_gpu["gpu"]) = (json!(1), json!(["L4"]));
    let no_requests = json!({"spec": {"priorityClassName": "high", "containers": [{"name": "c", "image": "none"}]}});
    let dynamic = json!({"apiVersion": "sparkoperator.k8s.io/v1beta2", "kind": "SparkApplication", "spec": {
        "type": "Python", "mode": "cluster", "sparkVersion": "4.0.1", "image": "none", "mainApplicationFile": "local:///pi.py",
        "driver": {}, "executor": {}, "dynamicAllocation": {"enabled": true, "minExecutors": 1, "maxExecutors": 2},
    }});
    let elastic = json!({"name": "w", "min": 1, "max": 2, "cpu": 1, "memory": "1Gi"});
    [
        (
            "crowded",
            "batch",
            json!({
                "batch": {"image": "none", "command": ["work"], "groups": [group("w", 3)]},
                "tokens": [{"audience": "vault", "mountPath": "/run/vault"}],
            }),
        ),
        (
            "fresh",
            "ray",
            json!({"ray": {"image": "none", "entrypoint": "python t.py", "head": each, "workers": [elastic]}}),
        ),
        (
            "sparks",
            "spark",
            json!({"spark": {"image": "none", "main": "local:///pi.py", "driver": each, "executors": group("e", 1)}}),
        ),
        ("claims", CLAIMED, json!({"batch": {"image": "none", "command": ["work"], "groups": [with_gpu]}})),
        (
            "plain",
            "plain",
            json!({"manifest": {"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": no_requests}}}),
        ),
        ("dynamic", "dynamic", json!({"manifest": dynamic})),
    ]
}

impl Scenario<'_> {
    /// Returns the rights that the agent has used. Fails if a request was forbidden.
    fn used(&self) -> anyhow::Result<Used> {
        let requests = self.plane.audited()?.into_iter().filter(|e| e.user == AGENT && !e.resource.is_empty());
        let requests: Vec<_> = requests.collect();
        if let Some(refused) = requests.iter().find(|e| e.forbidden) {
            let right =
                Right { verb: refused.verb.clone(), resource: refused.resource.clone(), group: refused.group.clone() };
            bail!("missing: the agent may not {right} (namespace {:?})", refused.namespace);
        }
        Ok(requests
            .into_iter()
            .map(|e| (Right { verb: e.verb, resource: e.resource, group: e.group }, e.namespace == NAMESPACE))
            .collect())
    }

    /// Starts a node role with a token, as its kubelet would project it, and waits until the agent
    /// has accepted it. Also checks that a token of another kind is rejected.
    fn node(&self, port: u16) -> anyhow::Result<Program> {
        let nodes = self.kubectl.get(&["nodes"])?;
        let node = &nodes["items"][0]["metadata"];
        let (name, uid) = (text(&node["name"]), text(&node["uid"]));
        let create = ["create", "token", "node", "--namespace", "tidewater-nodes", "--audience", "tidewater-agent"];
        let bound = ["--bound-object-kind", "Node", "--bound-object-name", &name, "--bound-object-uid", &uid];
        let start = |token: String| {
            let file = self.test_env.write("token", token.trim())?;
            let (agent, ca) = (format!("127.0.0.1:{port}"), self.test_env.path("ca/ca.pem").display().to_string());
            let who = ["--cluster", CLUSTERS[0], "--node-name", &name, "--ca", &ca, "--token", &file];
            self.test_env.start("node", &[&["node", "--agent", &agent][..], &who].concat())
        };
        let nobody = start(self.kubectl.run(&create)?)?;
        nobody.says("its token names no node", TIMEOUT)?;
        let mut node = start(self.kubectl.run(&[&create[..], &bound].concat())?)?;
        node.line("streams to the agent at ")?;
        Ok(node)
    }

    fn until_used(&self, verb: &str, resource: &str) -> anyhow::Result<()> {
        let is_used = |(right, _): &(Right, bool)| right.verb == verb && right.resource == resource;
        self.until(&format!("{verb} {resource}"), || Ok(self.used()?.iter().any(is_used).then_some(())))
            .with_context(|| self.tidewater(&["get", "--all-namespaces", "--output", "wide"]).unwrap_or_default())
    }

    /// Polls until `look` returns a value. Fails if a request of the agent was forbidden.
    fn until<T>(&self, what: &str, mut look: impl FnMut() -> anyhow::Result<Option<T>>) -> anyhow::Result<T> {
        let began = Instant::now();
        loop {
            self.used()?;
            if let Some(found) = look().with_context(|| format!("waiting for {what}"))? {
                return Ok(found);
            }
            ensure!(began.elapsed() < TIMEOUT, "{what}: not within {} s", TIMEOUT.as_secs());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Submits the workloads, and waits until they are in progress. The batch job waits for its
    /// quota, and the others for their operators.
    fn begin(&self, user: &Kubectl<'_>) -> anyhow::Result<()> {
        let namespace = |name: &str| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        let quota = json!({
            "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "few", "namespace": "crowded"},
            "spec": {"hard": {"count/pods": "2"}},
        });
        // The service account for Spark drivers, which the owner of the namespace must create.
        let account = |namespace: &str| json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "spark", "namespace": namespace}});
        let binding = |namespace: &str| {
            json!({
                "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
                "metadata": {"name": "spark", "namespace": namespace},
                "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"},
                "subjects": [{"kind": "ServiceAccount", "name": "spark", "namespace": namespace}],
            })
        };
        // As NVIDIA's driver would report it.
        let attributes = json!({"type": {"string": "gpu"}, "productName": {"string": "NVIDIA L4"}});
        let node = format!("{CLAIMABLE}-0");
        let slice = json!({
            "apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": {"name": node},
            "spec": {
                "driver": "gpu.nvidia.com", "nodeName": node, "devices": [{"name": "gpu-0", "attributes": attributes}],
                "pool": {"name": node, "generation": 1, "resourceSliceCount": 1},
            },
        });
        let class = json!({
            "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1000,
        });
        let mut given = vec![namespace("crowded"), namespace("plain"), quota, slice, class];
        given
            .extend(["sparks", "dynamic"].into_iter().flat_map(|name| [namespace(name), account(name), binding(name)]));
        self.kubectl.give(&["create", "-f", "-"], &given)?;
        self.until("the quota to be counted", || {
            let quota = self.kubectl.get(&["resourcequota", "few", "--namespace", "crowded"])?;
            Ok(quota["status"]["used"].is_object().then_some(()))
        })?;
        self.submit(|name| name != CLAIMED)?;
        self.until("the quota to be told", || {
            let told = self.tidewater(&["why", "batch", "--namespace", "crowded"])?;
            Ok(told.contains("exceeded quota").then_some(()))
        })?;
        // Simulated nodes have no kubelet with a log. The request is enough here.
        self.until("a request for a log", || {
            let _ = self.api.growing_log("crowded", "batch");
            Ok(self.used()?.iter().any(|(right, _)| right.resource == "pods/log").then_some(()))
        })?;
        let ray = self.one("rayjobs.ray.io", "fresh")?;
        // As KubeRay would create it.
        let cluster = json!({
            "apiVersion": "ray.io/v1", "kind": "RayCluster",
            "metadata": {"name": "c", "namespace": "fresh", "labels": ray["metadata"]["labels"]},
            "spec": ray["spec"]["rayClusterSpec"],
        });
        self.kubectl.give(&["create", "-f", "-"], &[cluster])?;
        let cluster = self.one("rayclusters.ray.io", "fresh")?;
        let pod = |name: &str, group: &str| {
            let template = ray.pointer(&format!("/spec/rayClusterSpec/{group}/template")).context("a template")?;
            anyhow::Ok(json!({
                "apiVersion": "v1", "kind": "Pod",
                "metadata": {
                    "name": name, "namespace": "fresh", "labels": template["metadata"]["labels"],
                    "ownerReferences": [controller(&cluster)],
                },
                "spec": template["spec"],
            }))
        };
        let (head, worker) = (pod("c-head", "headGroupSpec")?, pod("c-worker", "workerGroupSpecs/0")?);
        self.kubectl.give(&["create", "-f", "-"], &[head, worker])?;
        let status = json!({"jobDeploymentStatus": "Running", "rayClusterName": "c"});
        self.say("rayjobs.ray.io", "fresh", status)?;
        // Nothing listens there. The request is enough here too.
        self.until("the way to Ray's dashboard to be asked for", || {
            let servers = self.api.places().join(",");
            self.test_env.run(&["--server", &servers, "dashboard", "fresh/ray"])?;
            Ok(self.used()?.iter().any(|(right, _)| right.resource == "pods/portforward").then_some(()))
        })?;
        self.enter_pods(user)?;
        // By then it has run for long enough, and no other workload waits for the capacity.
        self.until("Ray to get another worker", || {
            let cluster = self.one("rayclusters.ray.io", "fresh")?;
            Ok((cluster["spec"]["workerGroupSpecs"][0]["replicas"] == 2).then_some(()))
        })?;
        // The driver runs, and nothing creates its executors.
        self.spark_pod("sparks", "driver", &self.one(SPARK, "sparks")?)?;
        let driver = self.spark_pod("dynamic", "driver", &self.one(SPARK, "dynamic")?)?;
        self.spark_pod("dynamic", "executor", &driver)?;
        self.until("the executor to pass its gate", || {
            let pod = self.kubectl.get(&["pod", "s-executor", "--namespace", "dynamic"])?;
            Ok(pod["spec"]["nodeName"].is_string().then_some(()))
        })?;
        self.until("quotas to be looked at", || {
            Ok(self.used()?.iter().any(|(right, _)| right.resource == "resourcequotas").then_some(()))
        })
    }

    /// Submits the workload whose device class is missing. Its attempt lasts only a minute, so it comes last.
    fn begin_claimed(&self) -> anyhow::Result<()> {
        self.submit(|name| name == CLAIMED)?;
        self.one("resourceclaims.resource.k8s.io", "claims").map(drop)
    }

    /// Requests each stream of Ray's head. Simulated nodes have no kubelet that could serve them.
    fn enter_pods(&self, user: &Kubectl<'_>) -> anyhow::Result<()> {
        for line in ["exec ray-0 -- true", "attach ray-0", "port-forward ray-0 :80"] {
            for uses_websockets in ["true", "false"] {
                let mut command =
                    user.command(&Vec::from_iter(["--namespace=fresh"].into_iter().chain(line.split(' '))));
                command.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", uses_websockets);
                command.env("KUBECTL_PORT_FORWARD_WEBSOCKETS", uses_websockets);
                Program::run(command, &self.test_env.path("tmp"))?.with_code(1)?.says("its API server responds")?;
            }
        }
        Ok(())
    }

    fn submit(&self, is_wanted: fn(&str) -> bool) -> anyhow::Result<()> {
        for (namespace, name, spec) in workloads().into_iter().filter(|(_, name, _)| is_wanted(name)) {
            let manifest = json!({
                "apiVersion": "tidewater.dev/v1", "kind": "Workload",
                "metadata": {"name": name, "namespace": namespace}, "spec": spec,
            });
            // JSON is valid YAML.
            let file = self.test_env.write(&format!("{name}.yaml"), &manifest.to_string())?;
            self.tidewater(&["submit", "-f", &file])?;
        }
        Ok(())
    }

    /// Creates a pod of a Spark application, as its operator or driver would, and returns it.
    fn spark_pod(&self, namespace: &str, role: &str, owner: &Value) -> anyhow::Result<Value> {
        let mut part = self.one(SPARK, namespace)?["spec"][role].take();
        let name = part["podName"].as_str().map_or_else(|| format!("s-{role}"), str::to_owned);
        let mut pod = part["template"].take();
        (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
        pod["metadata"] = json!({
            "name": name, "namespace": namespace, "labels": pod["metadata"]["labels"], "ownerReferences": [controller(owner)],
        });
        pod["spec"]["containers"][0]["image"] = json!("none");
        self.kubectl.give(&["create", "-f", "-"], &[pod])?;
        self.kubectl.get(&["pod", &name, "--namespace", namespace])
    }

    /// Ends all workloads, and waits until nothing of them remains.
    fn end(&self) -> anyhow::Result<()> {
        self.tidewater(&["cancel", "batch", "--namespace", "crowded"])?;
        self.tidewater(&["cancel", CLAIMED, "--namespace", "claims"])?;
        let ray = json!({"jobDeploymentStatus": "Complete", "jobStatus": "SUCCEEDED"});
        self.say("rayjobs.ray.io", "fresh", ray)?;
        let spark = json!({"driverInfo": {}, "applicationState": {"state": "COMPLETED"}});
        self.say(SPARK, "sparks", spark.clone())?;
        self.say(SPARK, "dynamic", spark)?;
        let ends = ["Cancelled", "Succeeded", "Succeeded", "Cancelled", "Succeeded", "Succeeded"];
        for ((namespace, name, _), wanted) in workloads().into_iter().zip(ends) {
            let path = format!("/apis/tidewater.dev/v1/namespaces/{namespace}/workloads/{name}");
            let mut last = Value::Null;
            self.until(&format!("{name} as {wanted}"), || {
                last = self.api.get(&path)?;
                Ok((phase(&last) == wanted).then_some(()))
            })
            .with_context(|| last["status"].to_string())?;
        }
        self.until("the end of all records", || {
            let records = self.kubectl.get(&["configmaps", "--namespace", NAMESPACE, "-l", "tidewater.dev/record"])?;
            Ok(records["items"].as_array().is_some_and(Vec::is_empty).then_some(()))
        })
    }

    fn tidewater(&self, arguments: &[&str]) -> anyhow::Result<String> {
        Ok(self.test_env.run(&[&["--server", &self.api.places().join(",")], arguments].concat())?.with_code(0)?.out)
    }

    /// Waits for the only object of a kind in a namespace, and returns it.
    fn one(&self, kind: &str, namespace: &str) -> anyhow::Result<Value> {
        self.until(&format!("one of {kind}"), || {
            let all = self.kubectl.get(&[kind, "--namespace", namespace])?;
            Ok(all["items"].as_array().and_then(|items| items.first()).cloned())
        })
    }

    /// Sets the status of the only object of a kind in a namespace, as its operator would.
    fn say(&self, kind: &str, namespace: &str, status: Value) -> anyhow::Result<()> {
        let object = self.one(kind, namespace)?;
        let name = object["metadata"]["name"].as_str().context("a name")?.to_owned();
        let error = json!({"status": status}).to_string();
        let patch =
            ["patch", kind, &name, "--namespace", namespace, "--subresource=status", "--type=merge", "-p", &error];
        self.kubectl.run(&patch).map(drop)
    }
}
