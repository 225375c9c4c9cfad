//! A service mesh changes the pods of jobs. The API server's own admission injects what Istio's webhook would.

use serde_json::{Value, json};
use testbed::{Settings, Tool};

use super::with_helm;
use crate::TestResult;
use crate::deploy::Kubectl;
use crate::environment::TestEnvironment;
use crate::federation::{CLUSTERS, Federation};
use crate::laptop::Laptop;
use crate::planes::{programs, runtime, with_h100_nodes};

const API: &str = "admissionregistration.k8s.io/v1beta1";
const IMAGE: &str = "docker.io/istio/proxyv2:1.27.0";
/// Pods choose the image with an annotation, as with Istio.
const INJECTION: &str = "[JSONPatch{op: 'add', path: '/spec/initContainers', value: [
    {'name': dyn('istio-init'), 'image': dyn(object.metadata.annotations['mesh/image']),
     'securityContext': dyn({'capabilities': {'add': ['NET_ADMIN', 'NET_RAW']}})},
    {'name': dyn('istio-proxy'), 'image': dyn(object.metadata.annotations['mesh/image']),
     'restartPolicy': dyn('Always'), 'resources': dyn({'requests': {'cpu': '100m'}})}]}]";

const JOBS: &str = r#"
# job NAME ANNOTATIONS INIT_CONTAINERS has four pods, which fill one node exactly.
job() { cat <<END
apiVersion: batch/v1
kind: Job
metadata: {name: $1}
spec:
  parallelism: 4
  backoffLimit: 0
  template:
    metadata: {annotations: {testbed.tidewater.dev/runs-for: 600s, $2}}
    spec:
      restartPolicy: Never
      initContainers: [$3]
      containers: [{name: main, image: i, command: [c], resources: {limits: {cpu: $((cpus / 4)), memory: 1Gi, nvidia.com/gpu: 2}}}]
END
}
cpus=$($KUBECTL get node gpu-0 -o 'jsonpath={.status.allocatable.cpu}')
probe() { $KUBECTL run probe --image=i --labels=tidewater.dev/of-job= --annotations=mesh/image=i --dry-run=server; }
eventually prints Error probe
fails 1 'as container istio-init does' probe

job packed "mesh/image: '$IMAGE'" '' | tidewater submit -f -
tidewater wait packed --for running
has "$(tidewater why packed)" 'a cluster has added 0.1 CPU'
same "$($KUBECTL get pods -o 'jsonpath={.items[*].spec.initContainers[0].name}')" 'istio-init istio-init istio-init istio-init'
tidewater cancel packed
fails 1 cancelled tidewater wait packed

own="{name: istio-init, image: '$IMAGE', securityContext: {capabilities: {add: [NET_ADMIN]}}}"
job written '' "$own" | tidewater submit -f -
job other-image "mesh/image: docker.io/istio/proxyv2-own" '' | tidewater submit -f -
job overridden "mesh/image: '$IMAGE', proxy.istio.io/overrides: '{}'" '' | tidewater submit -f -
for name in written other-image overridden; do eventually prints 'as container istio-init does' tidewater why $name; done

# Linkerd's injected container has a command. No other command is admitted.
with_command() {
  echo "{apiVersion: v1, kind: Pod, metadata: {name: p, labels: {tidewater.dev/of-job: ''}, annotations: {tidewater.dev/own-containers: main}},
    spec: {containers: [${own%\}}, command: [$1]}]}}" | $KUBECTL create --dry-run=server -f -
}
with_command /usr/lib/linkerd/linkerd2-proxy-init
fails 1 'as container istio-init does' with_command sh

# A job's service account can't write the agent's annotation, with or without a controller in between.
$KUBECTL create rolebinding all --clusterrole=edit --serviceaccount=default:spark
as_job() { $KUBECTL create --as=system:serviceaccount:default:spark --dry-run=server -f "$1"; }
job forged 'tidewater.dev/own-containers: main' "$own" | sed 's/metadata: {annot/metadata: {labels: {tidewater.dev\/of-job: ""}, annot/' >job.yaml
eventually prints "only Tidewater's agent may set" as_job job.yaml
echo "{apiVersion: v1, kind: Pod, metadata: {name: p, annotations: {tidewater.dev/own-containers: main}}, spec: {containers: [$own]}}" >pod.yaml
fails 1 'as container istio-init does' as_job pod.yaml
"#;

fn injector() -> [Value; 2] {
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    let policy = json!({
        "matchConstraints": {"resourceRules": [rule]},
        "matchConditions": [{"name": "is-in-mesh", "expression": "object.metadata.?annotations[?'mesh/image'].hasValue()"}],
        "reinvocationPolicy": "Never",
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": INJECTION}}],
    });
    let object = |kind, spec| json!({"apiVersion": API, "kind": kind, "metadata": {"name": "mesh"}, "spec": spec});
    [object("MutatingAdmissionPolicy", policy), object("MutatingAdmissionPolicyBinding", json!({"policyName": "mesh"}))]
}

/// Sidecars are planned and charged, and only injected containers get the mesh's capabilities.
pub fn injected_containers(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    with_helm(test_env, |shell| {
        let settings = Settings::with_fake_nodes(test_env.path("plane")).with_feature("MutatingAdmissionPolicy", API);
        let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
        let runtime = runtime()?;
        let plane = runtime.block_on(with_h100_nodes(&binaries, settings, 3))?;
        let kubectl = Kubectl::of(test_env, &binaries, &plane)?;
        let rendered = shell.render("--set agent.jobs.injectedContainers.istio-init=docker.io/istio/proxyv2")?;
        let policies = ["ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"].iter().flat_map(|kind| {
            ["pods", "job-accounts"].map(|name| rendered.get(&format!("{kind}/tidewater-{name}")).cloned())
        });
        kubectl.give(&["create", "-f", "-"], &[policies.collect::<Result<_, _>>()?, Vec::from(injector())].concat())?;
        let flag = "--list-own-containers";
        anyhow::ensure!(rendered.spec(super::AGENT)?.to_string().contains(flag), "the agent lacks {flag}");

        let mut federation = Federation::prepare(test_env, 1)?;
        federation.kubeconfigs = vec![plane.kubeconfig()];
        federation.agent_arguments = vec![flag.into()];
        federation.start_coordinator(1)?;
        federation.start_agent(0)?;
        federation.until_cluster(CLUSTERS[0], "Ready")?;
        let laptop = Laptop::of(test_env, federation.api.places()).with_kubectl(&kubectl.command(&[]));
        laptop.with("IMAGE", IMAGE).run(JOBS)?;
        federation.stop()?;
        plane.stop();
        Ok(())
    })
}
