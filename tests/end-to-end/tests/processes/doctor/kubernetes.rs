//! Faults of an installation from `deploy/` on a real control plane.
//!
//! kwok simulates the kubelets. The coordinator, the agent and the node role are real processes beside it, and kwok
//! forwards the ports of their pods to them. The test acts as the providers of volumes and load balancers. Operators
//! are Deployments without a process, and GPUs those of the fake NVML.

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::{Component, ControlPlane, FakeNodes, NodeShape, Settings, Tool};

use super::coordinators::{LARGE_DISK_MIB, fill, own_disk};
use super::{Doctor, shifted_clock};
use crate::TestResult;
use crate::deploy::{Kubectl, NAMESPACE};
use crate::environment::{TIMEOUT, TestEnvironment};
use crate::federation::{Federation, free_port};
use crate::planes::{programs, runtime};
use crate::program::Program;
use crate::relay::Relay;

pub fn faults(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 1)?;
    let Some((disk, an_hour_ahead)) = own_disk(&federation, 1, LARGE_DISK_MIB)?.zip(shifted_clock("+1h")) else {
        return Ok(TestResult::Unsupported("this needs libfaketime, and the right to mount".into()));
    };
    let mut settings = Settings::with_fake_nodes(test_env.path("plane"));
    settings.api_server_flags.push(("kubelet-preferred-address-types", "InternalIP".into()));
    let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
    let runtime = runtime()?;
    let mut plane = runtime.block_on(ControlPlane::start(&binaries, settings))?;
    let ports = Ports { coordinator: free_port()?, agent: free_port()?, nodes: free_port()? };
    let scene = Scene { test_env, kubectl: Kubectl::of(test_env, &binaries, &plane)?, ports };
    scene.forward_ports(&plane)?;
    runtime.block_on(plane.start_again(Component::Kwok))?;
    scene.add_node(&plane)?;

    let context = format!("--context {}", scene.run("config current-context")?.trim());
    let variables = vec![
        ("PATH", binaries.path(Tool::Kubectl).and_then(|path| path.parent()).context("no kubectl")?.into()),
        ("KUBECONFIG", plane.kubeconfig().into()),
        ("KUBECACHEDIR", test_env.path("kubectl").into()),
    ];
    let doctor = |sources| Doctor { test_env, sources, variables: variables.clone() };
    let inside = doctor(context.clone());
    let both = doctor(format!("{context} --server {}", federation.api.places()[0]));
    let before = [("pods", "not installed"), ("storage", "no default storage class"), ("operators", "CRD is missing")];
    inside.reports(0, &before)?;

    runtime.block_on(plane.serve(&binaries.operators_resources()?))?;
    scene.install()?;
    let relay = Relay::to(federation.quic_port(1))?;
    relay.cut(true);
    scene.start_roles(&mut federation, &relay)?;
    federation.agent(0)?.says("no answer on UDP", TIMEOUT)?;
    inside.names(&[
        ("udp", "no answer on UDP"),
        ("storage", "pending, because there is no default storage class"),
        ("pods", "can't be scheduled"),
        ("quorum", "0 of 1 coordinators"),
        ("load-balancers", "has no address"),
        ("operators", "no Deployment runs KubeRay"),
        ("node-role", "0 of 1 pods"),
    ])?;

    relay.cut(false);
    scene.complete()?;
    let _node = scene.start_node()?;
    federation.until_cluster("north", "Ready")?;
    standby_is_harmless(test_env, &mut federation)?;
    let logged = plane.audited()?.len();
    let findings = both.reports(0, &[])?;
    ensure!(findings.is_empty(), "{findings:#?}");
    for entry in plane.audited()?.iter().skip(logged).filter(|entry| entry.user == "admin") {
        ensure!(entry.resource.ends_with("accessreviews") || entry.resource.ends_with("portforward"), "{entry:?}");
    }

    let filler = fill(&disk, LARGE_DISK_MIB)?;
    federation.kill_coordinator(1);
    federation.coordinator_variables = an_hour_ahead;
    federation.start_coordinator(1)?;
    test_env.run(&["--server", &federation.api.places()[0], "revoke", "--cluster", "north"])?.with_code(0)?;
    scene.add_broken_pods()?;
    scene.damage()?;
    federation.agent(0)?.says("is revoked", TIMEOUT)?;
    inside.names(&[
        ("certificates", "is revoked"),
        ("clocks", "coordinator 1: the clock is"),
        ("versions", "the node role has the image tidewater:0.2.0"),
        ("rights", "the agent may not list nodes, watch nodes, which"),
        ("rights", "admission policies"),
        ("operators", "KubeRay has no ready pod"),
        ("gpus", "no label names the model"),
        ("gpus", "offers no GPUs"),
        ("node-role", "no pod of the node role"),
        ("pods", "exceeded quota"),
        ("pods", "can't start (ImagePullBackOff)"),
        ("pods", "exits with code 2"),
        ("storage", "the disk of replica 1 is 8"),
    ])?;
    drop(filler);

    let site = json!({"context": "gone", "namespace": NAMESPACE, "uid": "1"});
    test_env.write("federation.json", &json!({"clusters": {"west": site}}).to_string())?;
    let mut by_default = doctor("--no-api".to_owned());
    by_default.variables.push(("TIDEWATER_FEDERATION", test_env.path("").into()));
    by_default.run("")?.with_code(4)?.prints("context gone")?;

    let without_rights = scene.kubectl.kubeconfig_of("default", "default")?;
    let refused = doctor(format!("--kubeconfig {}", without_rights.display())).run("--request-timeout 1m")?;
    refused.with_code(4)?.prints("is forbidden")?;
    federation.stop()?;
    plane.stall(Component::ApiServer);
    inside.run("--request-timeout 1s")?.with_code(4)?.prints("did not finish within 1 s")?;
    plane.resume(Component::ApiServer);
    plane.stop();
    Ok(TestResult::Passed)
}

/// A standby is ready and diagnoses its connections, without taking the active agent's session.
fn standby_is_harmless(test_env: &TestEnvironment, federation: &mut Federation<'_>) -> anyhow::Result<()> {
    let probes = format!("127.0.0.1:{}", free_port()?);
    federation.agent_arguments =
        vec![format!("--probes={probes}"), format!("--coordinator=2=127.0.0.1:{}", federation.quic_port(1))];
    federation.relays.clear();
    federation.listen_nodes = None;
    let mut standby = federation.replica_of_agent(0, "standby")?;
    standby.says("connected to coordinator 1", TIMEOUT)?;
    standby.says("another replica or cluster answers", TIMEOUT)?;
    Doctor::new(test_env, format!("--agent http://{probes}")).names(&[("udp", "coordinator 2")])?;
    let probes = crate::api::Api::new(vec![format!("http://{probes}")])?;
    ensure!(probes.readiness(0).0 && probes.text("/metrics")?.contains("tidewater_agent_active 0"));
    ensure!(!federation.agent(0)?.err().contains("replaced by a newer session"));
    standby.terminate().map(drop)
}

/// The probes of the real coordinator and agent, and the agent's port for nodes.
struct Ports {
    coordinator: u16,
    agent: u16,
    nodes: u16,
}

struct Scene<'w> {
    test_env: &'w TestEnvironment,
    kubectl: Kubectl<'w>,
    ports: Ports,
}

impl Scene<'_> {
    fn run(&self, line: &str) -> anyhow::Result<String> {
        Ok(self.kubectl.line(line, 0)?.out)
    }

    fn set_status(&self, object: &str, status: Value) -> anyhow::Result<String> {
        self.run(&format!(
            "-n tidewater patch {object} --subresource=status --type=merge -p {}",
            json!({"status": status})
        ))
    }

    /// Configures kwok, from its next start, as the kubelet that the API server asks to forward ports.
    fn forward_ports(&self, plane: &ControlPlane) -> anyhow::Result<()> {
        let folder = plane.folder().display();
        let file = plane.folder().join("kwok.yaml");
        let options = format!(
            "options:\n  enableDebuggingHandlers: true\n  tlsCertFile: {folder}/server.crt\n  \
             tlsPrivateKeyFile: {folder}/server.key\n"
        );
        let mut config = std::fs::read_to_string(&file)?.replacen("options:\n", &options, 1);
        let coordinator = json!({"matchNames": ["coordinator-1"]});
        for (name, selector, port) in [("a", coordinator, self.ports.coordinator), ("b", json!({}), self.ports.agent)] {
            let forward = json!({"ports": [7701], "target": {"address": "127.0.0.1", "port": port}});
            let rule = json!({
                "apiVersion": "kwok.x-k8s.io/v1alpha1", "kind": "ClusterPortForward", "metadata": {"name": name},
                "spec": {"selector": selector, "forwards": [forward]},
            });
            config += &format!("---\n{rule}\n");
        }
        Ok(std::fs::write(file, config)?)
    }

    /// Adds a node whose kubelet has kwok's address. A restarted kwok would not take over an existing one.
    fn add_node(&self, plane: &ControlPlane) -> anyhow::Result<()> {
        self.kubectl.give(&["create", "-f", "-"], &[json!(FakeNodes::h100("gpu", 1).node(0))])?;
        self.run("wait node/gpu-0 --for=condition=Ready --timeout=140s")?;
        let arguments = &plane.process(Component::Kwok).context("no kwok")?.program().arguments;
        let port = arguments.iter().find_map(|it| it.to_str()?.split_once("127.0.0.1:")?.1.parse::<u16>().ok());
        let status = json!({
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port.context("kwok has no port")?}},
        });
        self.set_status("node/gpu-0", status).map(drop)
    }

    /// Installs one replica of each role.
    fn install(&self) -> anyhow::Result<()> {
        ["namespace", "coordinator", "outside", "agent", "node"]
            .iter()
            .try_for_each(|part| self.kubectl.install(part))?;
        self.run("-n tidewater scale statefulset/coordinator deployment/agent --replicas=1")?;
        self.run("-n tidewater delete service coordinator-2-outside coordinator-3-outside").map(drop)
    }

    fn start_roles(&self, federation: &mut Federation<'_>, relay: &Relay) -> anyhow::Result<()> {
        federation.relays.insert(0, relay.port());
        federation.kubeconfigs = vec![self.kubectl.kubeconfig_of(NAMESPACE, "agent")?];
        federation.listen_nodes = Some(self.ports.nodes);
        federation.coordinator_arguments = vec![format!("--probes=127.0.0.1:{}", self.ports.coordinator)];
        // Nothing restarts an agent here that loses its Lease on an overloaded machine, so the Lease is long. An agent
        // that had to create it would wait for as long.
        let lease =
            json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "agent-north"}});
        self.kubectl.give(&["-n", NAMESPACE, "create", "-f", "-"], &[lease])?;
        let line = format!(
            "--probes=127.0.0.1:{} --node-account=tidewater-nodes/node --lease-duration=3m --lease-renew-deadline=2m",
            self.ports.agent
        );
        federation.agent_arguments = line.split(' ').map(str::to_owned).collect();
        federation.start_coordinator(1)?;
        federation.start_agent(0)
    }

    /// Provides what a bare cluster lacks: a volume, a load balancer and the operators.
    fn complete(&self) -> anyhow::Result<()> {
        self.run("-n tidewater delete pvc data-coordinator-2 data-coordinator-3 --ignore-not-found")?;
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"},
            "spec": {
                "capacity": {"storage": "1Ti"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"},
                "claimRef": {"namespace": NAMESPACE, "name": "data-coordinator-1"},
            },
        });
        self.kubectl.give(&["create", "-f", "-"], &[volume])?;
        self.set_status(
            "service/coordinator-1-outside",
            json!({"loadBalancer": {"ingress": [{"hostname": "localhost"}]}}),
        )?;
        self.run("create deployment kuberay-operator --image=none")?;
        self.run("create deployment spark-operator-controller --image=none")?;
        self.run("-n tidewater wait pod/coordinator-1 --for=condition=Ready --timeout=140s").map(drop)
    }

    fn start_node(&self) -> anyhow::Result<Program> {
        let token = self.run(
            "-n tidewater-nodes create token node --audience=tidewater-agent --bound-object-kind=Node --bound-object-name=gpu-0",
        )?;
        self.test_env.write("token", &token)?;
        let devices: Vec<_> = (0..8).map(|index| json!({"uuid": format!("GPU-{index}")})).collect();
        let state = self.test_env.write("gpus.json", &json!({"devices": devices}).to_string())?;
        let library = end_to_end::fake_nvml::library().context("libfake_nvml.so was not built with these tests")?;
        let line = format!("node --agent=127.0.0.1:{} --cluster=north --node-name=gpu-0", self.ports.nodes);
        let library = format!("--nvml-lib={}", library.display());
        let arguments: Vec<_> = line.split(' ').chain(["--ca=ca/ca.pem", "--token=token", &library]).collect();
        let mut node = self.test_env.start_as(&[("FAKE_NVML_STATE", &state)], "node", &arguments)?;
        node.line("streams to the agent at ")?;
        Ok(node)
    }

    /// Adds pods with the status that a kubelet would write. They have no node, so kwok leaves them alone.
    fn add_broken_pods(&self) -> anyhow::Result<()> {
        let template = self.kubectl.get(&["-n", NAMESPACE, "deployment/agent"])?["spec"]["template"].take();
        let states = [
            ("no-image", "ImagePullBackOff", json!({})),
            ("crashing", "CrashLoopBackOff", json!({"terminated": {"exitCode": 2}})),
        ];
        for (name, reason, last_state) in states {
            let metadata = json!({"name": name, "namespace": NAMESPACE, "labels": template["metadata"]["labels"]});
            let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]});
            pod["spec"]["schedulerName"] = json!("none");
            self.kubectl.give(&["create", "-f", "-"], &[pod])?;
            let container = json!({"name": "agent", "state": {"waiting": {"reason": reason}}, "lastState": last_state});
            self.set_status(&format!("pod/{name}"), json!({"containerStatuses": [container]}))?;
        }
        Ok(())
    }

    fn damage(&self) -> anyhow::Result<()> {
        let mut unlabelled = FakeNodes { shape: NodeShape::FeatureDiscovery, ..FakeNodes::h100("bare", 1) }.node(0);
        unlabelled.metadata.labels.get_or_insert_default().retain(|key, _| !key.starts_with("nvidia.com/"));
        let labels = [("node.kubernetes.io/instance-type".to_owned(), "p5.48xlarge".to_owned())].into();
        let without_plugin = FakeNodes { gpus: 0, labels, ..FakeNodes::h100("no-plugin", 1) }.node(0);
        self.kubectl.give(&["create", "-f", "-"], &[json!(unlabelled), json!(without_plugin)])?;
        let lines = [
            "-n tidewater create quota full --hard=pods=2",
            "-n tidewater wait quota/full --for=jsonpath={.status.used.pods} --timeout=140s",
            r#"patch clusterrole tidewater-agent --type=json -p [{"op":"remove","path":"/rules/0"}]"#,
            "delete validatingadmissionpolicybinding tidewater-pods",
            "-n tidewater scale deployment/agent --replicas=2",
            "scale deployment/kuberay-operator --replicas=0",
            "-n tidewater-nodes set image daemonset/node node=localhost/tidewater:0.2.0",
        ];
        lines.into_iter().try_for_each(|line| self.run(line).map(drop))
    }
}
