//! The clusters and the coordinator, as the threads of all cases use them.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Node, Service};
use kube::api::{Api, Patch, PatchParams};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use testbed::ControlPlane;
use tokio::runtime::Handle;

use super::case::{Case, NODES_LABEL, RACK_LABEL, Side};
use super::kubelet::Kubelets;
use super::pods::{PodRecord, Pods};
use crate::environment::{TIMEOUT, TestEnvironment};
use crate::federation::CLUSTERS;
use crate::landing::cluster::Cluster;
use crate::landing::objects::{name_of, node};

pub struct Stage<'a> {
    pub pods: Pods,
    test_env: &'a TestEnvironment,
    runtime: Handle,
    kubelets: Vec<Kubelets>,
    server: String,
    http: reqwest::Client,
}

impl<'a> Stage<'a> {
    pub fn new(
        test_env: &'a TestEnvironment,
        runtime: &Handle,
        planes: &[ControlPlane],
        server: &str,
    ) -> anyhow::Result<Self> {
        let pods = Pods::default();
        let mut kubelets = vec![];
        for (cluster, plane) in planes.iter().enumerate() {
            kubelets.push(Kubelets { cluster, client: plane.client(), pods: pods.clone() });
            runtime.spawn(kubelets[cluster].clone().run());
        }
        let http = access::client::plain().user_agent("kubectl").timeout(TIMEOUT).build()?;
        let stage = Self { pods, test_env, runtime: runtime.clone(), kubelets, server: server.to_owned(), http };
        runtime.block_on(testbed::client::make_namespace(&stage.direct_client(), Side::Kubernetes.namespace()))?;
        Ok(stage)
    }

    fn cluster(&self, place: usize) -> Cluster {
        Cluster { client: self.kubelets[place].client.clone(), runtime: self.runtime.clone() }
    }

    fn direct_client(&self) -> kube::Client {
        self.kubelets[Side::Kubernetes.first_cluster()].client.clone()
    }

    fn direct_jobs(&self) -> Api<Job> {
        Api::namespaced(self.direct_client(), Side::Kubernetes.namespace())
    }

    pub fn add_nodes(&self, cases: &[Case]) -> anyhow::Result<()> {
        Side::BOTH.into_iter().try_for_each(|side| {
            let nodes =
                cases.iter().flat_map(|case| (0..case.nodes).map(move |n| ready_node(&case.node_group(side), n)));
            self.cluster(side.first_cluster()).add_nodes(&nodes.collect::<Vec<_>>())
        })
    }

    pub fn remove_nodes(&self) -> anyhow::Result<()> {
        for kubelets in &self.kubelets {
            let nodes = Api::<Node>::all(kubelets.client.clone());
            self.runtime.block_on(nodes.delete_collection(&Default::default(), &Default::default()))?;
        }
        Ok(())
    }

    /// Drains the node of a group in the first cluster, and gives it one in the second.
    pub fn move_node(&self, group: &str) -> anyhow::Result<()> {
        self.tidewater(&["nodes", "drain", &format!("{}/{group}-0", CLUSTERS[0]), "--no-wait"])?;
        self.cluster(1).create(&ready_node(group, 0))
    }

    pub fn tidewater(&self, arguments: &[&str]) -> anyhow::Result<String> {
        Ok(self.test_env.run(&[&["--server", self.server.as_str()], arguments].concat())?.with_code(0)?.out)
    }

    /// Submits a case's objects, for a group of nodes.
    pub fn submit(&self, side: Side, case: &Case, group: &str) -> anyhow::Result<()> {
        let job = case.clone().pod(json!({"nodeSelector": {NODES_LABEL: group}})).job;
        if side == Side::Tidewater {
            let text: String = case.service.iter().chain([&job]).map(|object| format!("---\n{object}\n")).collect();
            let file = self.test_env.write(&format!("{}.yaml", case.name), &text)?;
            return self.tidewater(&["submit", "-f", &file]).map(drop);
        }
        let apply = PatchParams::apply("test");
        if let Some(service) = &case.service {
            let services = Api::<Service>::namespaced(self.direct_client(), side.namespace());
            self.runtime.block_on(services.patch(&name_of(service), &apply, &Patch::Apply(service)))?;
        }
        self.runtime.block_on(self.direct_jobs().patch(&case.name, &apply, &Patch::Apply(job)))?;
        Ok(())
    }

    /// Returns a Job's status as a typed client reads it, or `None` if there is no such Job.
    pub fn status(&self, side: Side, name: &str) -> anyhow::Result<Option<Value>> {
        let job = match side {
            Side::Kubernetes => self.runtime.block_on(self.direct_jobs().get_opt(name))?,
            Side::Tidewater => self.request(Method::GET, name, String::new())?,
        };
        Ok(job.map(|job| json!(job.status)))
    }

    pub fn patch(&self, side: Side, name: &str, fields: Value) -> anyhow::Result<()> {
        if side == Side::Tidewater {
            return self.request(Method::PATCH, name, fields.to_string()).map(drop);
        }
        self.runtime.block_on(self.direct_jobs().patch(name, &Default::default(), &Patch::Merge(fields)))?;
        Ok(())
    }

    fn request(&self, method: Method, name: &str, patch: String) -> anyhow::Result<Option<Job>> {
        let url = format!("{}/apis/batch/v1/namespaces/{}/jobs/{name}", self.server, Side::Tidewater.namespace());
        let request = self.http.request(method, url).header("content-type", "application/merge-patch+json");
        self.runtime.block_on(async {
            let response = request.body(patch).send().await?;
            match response.status() {
                StatusCode::OK => Ok(Some(response.json().await?)),
                StatusCode::NOT_FOUND => Ok(None),
                code => anyhow::bail!("{code}: {}", response.text().await?),
            }
        })
    }

    pub fn exit(&self, pod: &PodRecord, code: i32) -> anyhow::Result<()> {
        self.runtime.block_on(self.kubelets[pod.cluster].exit(pod, code))
    }

    pub fn evict(&self, pod: &PodRecord) -> anyhow::Result<()> {
        self.runtime.block_on(self.kubelets[pod.cluster].api(pod).evict(&pod.name, &Default::default()))?;
        Ok(())
    }

    /// Describes what happened on both sides, for a failure's message.
    pub fn diagnose(&self, case: &Case) -> String {
        let pods = Side::BOTH.map(|side| {
            let pods = self.pods.of(side, &case.name);
            let pods: Vec<_> = pods.iter().map(|pod| format!("{} {:?}", pod.name, pod.state)).collect();
            format!("pods on {side:?}: {}\n", pods.join(", "))
        });
        pods.concat() + &self.tidewater(&["describe", &case.name]).unwrap_or_else(|error| error.to_string())
    }
}

fn ready_node(group: &str, number: u32) -> Value {
    let name = format!("{group}-{number}");
    let fields = json!({
        "metadata": {"labels": {NODES_LABEL: group, RACK_LABEL: rack_of(&name)}},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    });
    node(&name, 8, fields)
}

pub fn rack_of(node: &str) -> &'static str {
    if node.ends_with(['0', '2', '4', '6', '8']) { "even" } else { "odd" }
}
