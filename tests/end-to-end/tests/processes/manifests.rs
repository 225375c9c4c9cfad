//! Jobs as people write them, from the command line to two real control planes. kwok simulates the
//! nodes; admission, the Job controller and the scheduler are Kubernetes' own.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::{Binaries, ControlPlane, FakeNodes, Image, Images, NodeSettings, Settings, Tool, node};

use super::api::{Api, clusters_of, is_terminal, phase};
use super::deploy::Kubectl;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::planes::{gang, nothing_left, programs, runtime, with_h100_nodes};
use super::program::CommandResult;
use crate::TestResult;

/// The time within which a job fails that an API server rejects.
const SOON: Duration = Duration::from_secs(30);
const TPU: &str = "google.com/tpu";

/// Each job runs, waits or fails as it would in one cluster, and leaves nothing.
pub fn follow_kubernetes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let binaries = programs(&[Settings::with_fake_nodes("").tools(), vec![Tool::Kubectl]].concat())?;
    let runtime = runtime()?;
    let start = |name: &str, default_pod_security| {
        let settings = Settings { default_pod_security, ..Settings::with_fake_nodes(test_env.path(name)) };
        runtime.block_on(with_h100_nodes(&binaries, settings, 1))
    };
    let planes = [start("plane-north", "privileged")?, start("plane-south", "restricted")?];
    let (mut federation, scene) = Scenario::start(test_env, &binaries, &planes)?;
    scene.companions_come_and_go()?;
    scene.taken_name_is_reported()?;
    scene.a_deadline_is_final()?;
    scene.kubectl_shows_the_status_of_jobs(&Kubectl::at(test_env, &binaries, &scene.api.places()[0])?)?;
    scene.a_limit_range_decides()?;
    scene.admission_decides()?;
    scene.the_default_pod_security_is_met()?;
    scene.a_missing_account_leads_to_the_next_cluster()?;
    scene.an_exported_job_runs_again()?;
    scene.a_node_is_used_as_it_is_offered()?;
    planes.iter().try_for_each(|plane| nothing_left(&runtime, plane))?;
    federation.stop()?;
    planes.into_iter().for_each(ControlPlane::stop);
    Ok(TestResult::Passed)
}

/// A job whose Secret is missing tries the other cluster, and one whose volume claim is missing stays queued. Only a
/// real kubelet reports a missing Secret, so the first cluster has one.
pub fn missing_objects(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    node::check()?;
    let real =
        Settings::with_real_node(test_env.path("plane-north"), NodeSettings::new(Images::provide(&[], &|_| {})?));
    let fake = Settings::with_fake_nodes(test_env.path("plane-south"));
    let (binaries, runtime) = (programs(&[real.tools(), fake.tools(), vec![Tool::Kubectl]].concat())?, runtime()?);
    let planes = [
        runtime.block_on(ControlPlane::start(&binaries, real))?,
        runtime.block_on(with_h100_nodes(&binaries, fake, 1))?,
    ];
    let (mut federation, scene) = Scenario::start(test_env, &binaries, &planes)?;
    scene.south.run(&["create", "secret", "generic", "key", "--from-literal=key=42"])?;
    let with = |name: &str, fields: Value, volumes: Value| {
        let mut container = json!({"name": "main", "image": Image::Batch.reference(), "imagePullPolicy": "Never"});
        container["command"] = json!(["true"]);
        container["resources"] = json!({"requests": {"cpu": "100m", "memory": "64Mi"}});
        container
            .as_object_mut()
            .into_iter()
            .for_each(|all| all.extend(fields.as_object().cloned().unwrap_or_default()));
        let job = job(name, "1s", json!({"containers": [container], "volumes": volumes}));
        placed(&job, &json!({"clusters": {"prefer": [CLUSTERS[0]]}}))
    };
    // A real node needs a moment before it takes pods, and until then the other cluster would come first.
    let mut first = with("first", json!({}), json!([]));
    first["spec"]["placement"] = json!({"clusters": {"require": [CLUSTERS[0]]}});
    scene.submit(&[first])?;
    scene.ends("first", "Succeeded", &CLUSTERS[..1], TIMEOUT)?;
    let mounted = json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    scene.submit(&[
        with("variable", json!({"envFrom": [{"secretRef": {"name": "key"}}]}), json!([])),
        with("file", mounted.clone(), json!([{"name": "v", "secret": {"secretName": "key"}}])),
        with("claim", mounted, json!([{"name": "v", "persistentVolumeClaim": {"claimName": "corpus"}}])),
    ])?;
    scene.ends("variable", "Succeeded", &CLUSTERS, TIMEOUT * 2)?;
    scene.ends("file", "Succeeded", &CLUSTERS, TIMEOUT * 2)?;
    scene.waits_for("claim", "corpus")?;
    federation.stop()?;
    planes.into_iter().try_for_each(|plane| plane.end().map(drop))?;
    Ok(TestResult::Passed)
}

struct Scenario<'a> {
    test_env: &'a TestEnvironment,
    api: Api,
    north: Kubectl<'a>,
    south: Kubectl<'a>,
}

/// Makes a Job without requests. `pod` has further fields of its pod, which runs for this long.
fn job(name: &str, runs_for: &str, mut pod: Value) -> Value {
    if pod["containers"].is_null() {
        pod["containers"] = json!([{"name": "main", "image": "none"}]);
    }
    pod["restartPolicy"] = json!("Never");
    let metadata = json!({"labels": {"app": name}, "annotations": {"testbed.tidewater.dev/runs-for": runs_for}});
    json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
        "spec": {"template": {"metadata": metadata, "spec": pod}},
    })
}

fn with_limits(limits: Value) -> Value {
    json!({"containers": [{"name": "main", "image": "none", "resources": {"limits": limits}}]})
}

/// Puts a Job into a workload with this placement.
fn placed(job: &Value, placement: &Value) -> Value {
    json!({
        "apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": job["metadata"]["name"]},
        "spec": {"manifest": job, "placement": placement},
    })
}

fn in_north(job: &Value) -> Value {
    placed(job, &json!({"clusters": {"require": [CLUSTERS[0]]}, "pin": true}))
}

fn core(kind: &str, name: &str, mut fields: Value) -> Value {
    (fields["apiVersion"], fields["kind"], fields["metadata"]) = (json!("v1"), json!(kind), json!({"name": name}));
    fields
}

impl<'a> Scenario<'a> {
    /// Starts a federation of two clusters.
    fn start(
        test_env: &'a TestEnvironment,
        binaries: &Binaries,
        planes: &[ControlPlane; 2],
    ) -> anyhow::Result<(Federation<'a>, Self)> {
        let mut federation = Federation::prepare(test_env, 1)?;
        federation.kubeconfigs = planes.iter().map(ControlPlane::kubeconfig).collect();
        federation.start_coordinator(1)?;
        (0..CLUSTERS.len()).try_for_each(|place| federation.start_agent(place))?;
        CLUSTERS.iter().try_for_each(|name| federation.until_cluster(name, "Ready"))?;
        let (north, south) =
            (Kubectl::of(test_env, binaries, &planes[0])?, Kubectl::of(test_env, binaries, &planes[1])?);
        let api = federation.another_api()?;
        Ok((federation, Self { test_env, api, north, south }))
    }

    fn tidewater(&self, arguments: &[&str]) -> anyhow::Result<CommandResult> {
        self.test_env.run(&[&["--server", &self.api.places().join(",")], arguments].concat())?.with_code(0)
    }

    fn submit(&self, objects: &[Value]) -> anyhow::Result<CommandResult> {
        let text: String = objects.iter().map(|object| format!("---\n{object}\n")).collect();
        self.tidewater(&["submit", "-f", &self.test_env.write("job.yaml", &text)?])
    }

    /// Waits for the end of a workload, and checks its phase and the clusters of its attempts.
    fn ends(&self, name: &str, wanted: &str, clusters: &[&str], within: Duration) -> anyhow::Result<String> {
        let ended = wait_for(&format!("the end of {name}"), within, || {
            Ok(Some(self.api.workload(name)?).filter(|workload| is_terminal(&phase(workload))))
        });
        let ended =
            ended.with_context(|| self.tidewater(&["describe", name]).map(|page| page.out).unwrap_or_default())?;
        ensure!(phase(&ended) == wanted && clusters_of(&ended) == clusters, "{:#}", ended["status"]);
        Ok(ended["status"].to_string())
    }

    /// Waits until a workload runs in the first cluster, and returns the specification of its pod.
    fn runs(&self, name: &str) -> anyhow::Result<Value> {
        self.api.until(name, &["Running"], TIMEOUT)?;
        Ok(self.north.get(&["pods", "-l", &format!("app={name}")])?["items"][0]["spec"].take())
    }

    fn cancel(&self, name: &str) -> anyhow::Result<()> {
        self.api.cancel(name)?;
        self.ends(name, "Cancelled", &CLUSTERS[..1], TIMEOUT).map(drop)
    }

    fn waits_for(&self, name: &str, reason: &str) -> anyhow::Result<()> {
        wait_for(&format!("{name} to wait for {reason}"), TIMEOUT, || {
            Ok(self.tidewater(&["why", name])?.out.contains(reason).then_some(()))
        })?;
        ensure!(phase(&self.api.workload(name)?) == "Queued", "{name} was placed");
        Ok(())
    }

    fn companions_come_and_go(&self) -> anyhow::Result<()> {
        let service = |name: &str, app: &str| {
            core("Service", name, json!({"spec": {"clusterIP": "None", "selector": {"app": app}}}))
        };
        let code = |text: &str| core("ConfigMap", "code", json!({"data": {"a.py": text}}));
        self.north.give(&["create", "-f", "-"], &[code("theirs"), service("taken", "theirs")])?;
        let job = job("coded", "1h", json!({"volumes": [{"name": "v", "configMap": {"name": "code"}}]}));
        self.submit(&[in_north(&job), code("ours"), service("taken", "coded"), service("free", "coded")])?
            .says("default requests cpu=1 and memory=1Gi")?;
        let pod = self.runs("coded")?;
        ensure!(pod["containers"][0]["resources"]["requests"] == json!({"cpu": "1", "memory": "1Gi"}), "{pod}");
        let own = pod["volumes"][0]["configMap"]["name"].as_str().unwrap_or_default();
        ensure!(self.north.get(&["configmap", own])?["data"]["a.py"] == "ours");
        self.north.get(&["service", "free"])?;
        self.cancel("coded")?;
        ensure!(self.north.get(&["configmap", own]).is_err() && self.north.get(&["service", "free"]).is_err());
        ensure!(self.north.get(&["configmap", "code"])?["data"]["a.py"] == "theirs");
        ensure!(self.north.get(&["service", "taken"])?["spec"]["selector"] == json!({"app": "theirs"}));
        Ok(())
    }

    fn taken_name_is_reported(&self) -> anyhow::Result<()> {
        let ours = job("namesake", "1s", json!({"restartPolicy": "Never"}));
        let mut theirs = ours.clone();
        theirs["spec"]["suspend"] = json!(true);
        self.north.give(&["create", "-f", "-"], &[theirs])?;
        self.submit(&[in_north(&ours)])?;
        self.ends("namesake", "Succeeded", &CLUSTERS[..1], TIMEOUT)?;
        let page = self.tidewater(&["describe", "namesake"])?.out;
        ensure!(page.lines().any(|line| line.starts_with("Notice:") && line.contains("namesake-workers-1-")), "{page}");
        self.north.run(&["delete", "job", "namesake"]).map(drop)
    }

    fn a_deadline_is_final(&self) -> anyhow::Result<()> {
        let mut late = job("late", "1h", json!({}));
        late["spec"]["activeDeadlineSeconds"] = json!(3);
        self.submit(&[in_north(&late)])?;
        let status = self.ends("late", "Failed", &CLUSTERS[..1], TIMEOUT)?;
        ensure!(status.contains("deadline"), "{status}");
        Ok(())
    }

    fn kubectl_shows_the_status_of_jobs(&self, kubectl: &Kubectl<'_>) -> anyhow::Result<()> {
        kubectl.line("wait job/late --for=condition=Failed --timeout=100s", 0)?;
        let mut pair = job("pair", "1s", json!({}));
        (pair["spec"]["parallelism"], pair["spec"]["completions"]) = (json!(2), json!(2));
        kubectl.give(&["apply", "-f", "-"], &[pair])?;
        kubectl.line("wait job/pair --for=condition=Complete --timeout=100s", 0)?;
        let status = kubectl.get(&["job", "pair"])?["status"].take();
        ensure!(status["succeeded"] == 2 && status["completionTime"].is_string(), "{status}");
        Ok(())
    }

    fn a_limit_range_decides(&self) -> anyhow::Result<()> {
        let limits = json!([{"type": "Container", "max": {"cpu": "2"}, "defaultRequest": {"cpu": "250m"}}]);
        self.north.give(&["create", "-f", "-"], &[core("LimitRange", "small", json!({"spec": {"limits": limits}}))])?;
        let greedy = job("greedy", "1h", with_limits(json!({"cpu": 4})));
        self.submit(&[in_north(&greedy), in_north(&job("modest", "1h", json!({})))])?;
        let status = self.ends("greedy", "Failed", &CLUSTERS[..1], SOON)?;
        ensure!(status.contains("maximum cpu usage per Container is 2"), "{status}");
        let requests = self.runs("modest")?["containers"][0]["resources"]["requests"].take();
        ensure!(requests == json!({"cpu": "250m", "memory": "1Gi"}), "{requests}");
        self.north.run(&["delete", "limitrange", "small"])?;
        self.cancel("modest")
    }

    fn admission_decides(&self) -> anyhow::Result<()> {
        let quota = core("ResourceQuota", "limited", json!({"spec": {"hard": {"limits.memory": "1Ti"}}}));
        let of_policy = |kind: &str, spec: Value| json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "p"}, "spec": spec});
        let jobs =
            json!({"apiGroups": ["batch"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["jobs"]});
        let rule =
            json!({"expression": "!object.metadata.name.startsWith('denied')", "message": "ask the platform team"});
        let rules = [
            of_policy(
                "ValidatingAdmissionPolicy",
                json!({"matchConstraints": {"resourceRules": [jobs]}, "validations": [rule]}),
            ),
            of_policy("ValidatingAdmissionPolicyBinding", json!({"policyName": "p", "validationActions": ["Deny"]})),
            quota,
        ];
        self.north.give(&["create", "-f", "-"], &rules)?;
        let denied = job("denied", "1h", with_limits(json!({"memory": "1Gi"})));
        wait_for("the policy and the quota to be in force", TIMEOUT, || {
            let is_counted = self.north.get(&["resourcequota", "limited"])?["status"]["used"].is_object();
            let tried = self.north.give(&["create", "--dry-run=server", "-f", "-"], std::slice::from_ref(&denied));
            Ok((is_counted && tried.is_err()).then_some(()))
        })?;
        self.submit(&[in_north(&denied), in_north(&job("unlimited", "1h", json!({})))])?;
        for (name, quoted) in [("denied", "ask the platform team"), ("unlimited", "must specify limits.memory")] {
            let status = self.ends(name, "Failed", &CLUSTERS[..1], SOON)?;
            ensure!(status.contains(quoted), "{status}");
        }
        self.north.give(&["delete", "-f", "-"], &rules).map(drop)
    }

    /// Runs generated pods in a namespace without a label, and in one that the agent creates.
    fn the_default_pod_security_is_met(&self) -> anyhow::Result<()> {
        for namespace in ["default", "new"] {
            let mut workload = gang("strict", (1, 0));
            workload["metadata"]["namespace"] = json!(namespace);
            workload["spec"]["batch"]["groups"][0]["gpu"] = json!([]);
            workload["spec"]["placement"] = json!({"clusters": {"avoid": [CLUSTERS[0]]}});
            self.tidewater(&["submit", "--wait", "-f", &self.test_env.write("strict.yaml", &workload.to_string())?])?;
        }
        let labels = self.south.get(&["namespace", "new"])?["metadata"]["labels"].take();
        ensure!(labels["pod-security.kubernetes.io/enforce"] == "restricted", "{labels}");
        self.south.run(&["label", "namespace", "default", "pod-security.kubernetes.io/enforce=baseline"]).map(drop)
    }

    fn a_missing_account_leads_to_the_next_cluster(&self) -> anyhow::Result<()> {
        self.south.run(&["create", "serviceaccount", "trainer"])?;
        let north_first = json!({"clusters": {"prefer": [CLUSTERS[0]]}});
        let with =
            |name: &str, account: &str| placed(&job(name, "1s", json!({"serviceAccountName": account})), &north_first);
        self.submit(&[with("somewhere", "trainer"), with("nowhere", "nobody")])?;
        self.ends("somewhere", "Succeeded", &CLUSTERS, TIMEOUT * 2)?;
        let status = self.ends("nowhere", "Failed", &CLUSTERS, TIMEOUT * 2)?;
        ensure!(status.contains("nobody"), "{status}");
        Ok(())
    }

    fn an_exported_job_runs_again(&self) -> anyhow::Result<()> {
        self.south.give(&["create", "-f", "-"], &[job("again", "1s", json!({}))])?;
        let exported = self.south.run(&["get", "job", "again", "-o", "yaml", "--show-managed-fields"])?;
        self.tidewater(&["submit", "--wait", "-f", &self.test_env.write("exported.yaml", &exported)?]).map(drop)
    }

    /// Adds a tainted node with TPUs and room for one pod, whose host name is not its name.
    fn a_node_is_used_as_it_is_offered(&self) -> anyhow::Result<()> {
        let mut node = json!(FakeNodes { gpus: 0, ..FakeNodes::h100("tpu", 1) }.node(0));
        let name = format!("tpu.{0}.{0}.example", "a".repeat(60));
        node["metadata"]["name"] = json!(name);
        node["spec"]["taints"] = json!([{"key": "sku", "value": "tpu", "effect": "NoSchedule"}]);
        for amounts in ["allocatable", "capacity"] {
            (node["status"][amounts][TPU], node["status"][amounts]["pods"]) = (json!("8"), json!("1"));
        }
        self.north.give(&["create", "-f", "-"], &[node])?;
        let mut pod = with_limits(json!({TPU: 4}));
        let intolerant = job("intolerant", "1h", pod.clone());
        pod["tolerations"] = json!([{"key": "sku", "operator": "Exists"}]);
        self.submit(&[in_north(&intolerant), in_north(&job("first", "1h", pod.clone()))])?;
        let running = self.runs("first")?;
        ensure!(
            running["nodeName"] == name && running["containers"][0]["resources"]["limits"][TPU] == "4",
            "{running}"
        );
        self.waits_for("intolerant", "sku=tpu:NoSchedule")?;
        self.submit(&[in_north(&job("second", "1s", pod))])?;
        self.waits_for("second", "allow no more pods")?;
        self.cancel("first")?;
        self.ends("second", "Succeeded", &CLUSTERS[..1], TIMEOUT).map(drop)
    }
}
