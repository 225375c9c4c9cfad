//! A gang keeps its nodes when Kubernetes evicts one of its pods. The control plane is real, and the kubelets are simulated.

use testbed::{Settings, Tool};

use crate::TestResult;
use crate::deploy::Kubectl;
use crate::environment::TestEnvironment;
use crate::federation::{CLUSTERS, Federation};
use crate::laptop::Laptop;
use crate::planes::{programs, runtime, with_h100_nodes};

const SCRIPT: &str = r#"
# job NAME PODS has a whole node for each pod.
job() { tidewater submit -f - <<END
apiVersion: tidewater.dev/v1
kind: Workload
metadata: {name: $1}
spec:
  batch: {image: i, command: [c], groups: [{name: w, count: $2, gpus: 8, cpu: 1, memory: 1Gi}]}
  podTemplate: {metadata: {annotations: {testbed.tidewater.dev/runs-for: 600s}}}
END
}
job gang 4
tidewater wait gang --for running
for number in 0 1 2 3 4; do job later-$number 1; done
tidewater wait later-0 --for running

pod=$($KUBECTL get pods -o name | sed -n 's|^pod/\(gang.*\)|\1|p' | head -n 1)
echo "{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$pod\"}}" >eviction.json
$KUBECTL create --raw "/api/v1/namespaces/default/pods/$pod/eviction" -f eviction.json
eventually prints 'attempt 2 in' tidewater why gang
tidewater wait gang --for running
for number in 1 2 3 4; do has "$(tidewater why later-$number)" 'is queued'; done
"#;

/// Smaller jobs that wait don't get the gang's nodes during its backoff.
pub fn gang_keeps_its_nodes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let settings = Settings::with_fake_nodes(test_env.path("plane"));
    let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
    let plane_runtime = runtime()?;
    let plane = plane_runtime.block_on(with_h100_nodes(&binaries, settings, 5))?;
    let kubectl = Kubectl::of(test_env, &binaries, &plane)?;
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.kubeconfigs = vec![plane.kubeconfig()];
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    Laptop::of(test_env, federation.api.places()).with_kubectl(&kubectl.command(&[])).run(SCRIPT)?;
    federation.stop()?;
    plane.stop();
    Ok(TestResult::Passed)
}
