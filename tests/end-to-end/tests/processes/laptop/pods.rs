//! Local code and entry in the pods of a real node. The agent has only its installed rights.

use std::time::Duration;

use serde_json::json;
use testbed::{Component, ControlPlane, Image, Images, NodeSettings, Settings, Tool, drivers_may_make_executors, node};

use super::{Laptop, enter, logs, python};
use super::{setup, ssh};
use crate::TestResult;
use crate::environment::TestEnvironment;
use crate::fenced;
use crate::kinds::stage::Stage;
use crate::planes::{programs, runtime};

/// Starts a stage whose cluster has one real node.
pub fn stage<'a>(
    test_env: &'a TestEnvironment,
    images: &[Image],
    operators: &[Component],
) -> anyhow::Result<Stage<'a>> {
    node::check_with(operators)?;
    let images = Images::provide(images, &|line| eprintln!("    {line}"))?;
    let settings = Settings::with_real_node(test_env.path("plane"), NodeSettings::new(images)).and(operators);
    let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
    let runtime = runtime()?;
    let plane = runtime.block_on(ControlPlane::start(&binaries, settings))?;
    fenced::load_guard(test_env, &plane)?;
    let guards = fenced::arguments(&plane)?;
    let flags = Vec::from_iter(guards.iter().map(String::as_str).chain(["--image-pull-policy", "never"]));
    Stage::on(test_env, (binaries, plane, runtime), &flags)
}

const START: &str = r#"
mkdir site && echo hello >site/index.html
small=(--image "$IMAGE" --cpu 100m --memory 128Mi)
submit --name job "${small[@]}" --count 2 --code site --env A=b -- sh -c 'echo one; echo two; httpd -p 8000; while sleep 1; do echo tick; done'
tidewater wait job --for running
fails 1 'kubectl label namespace default tidewater.dev/jobs=true' tidewater exec job -- true
$CLUSTER label namespace default tidewater.dev/jobs=true
eventually tidewater exec job -- true

KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false $KUBECTL exec job-0 -- true
for websockets in true false; do
  KUBECTL_PORT_FORWARD_WEBSOCKETS=$websockets $KUBECTL port-forward job-0 :8000 >$websockets &
  eventually grep -q 127.0.0.1 $websockets
  same "$(curl -sm 30 --noproxy '*' "http://$(grep -om 1 '127.0.0.1:[0-9]*' $websockets)/index.html")" hello
  kill $!
done
$KUBECTL attach job-0 >attached &
eventually grep -q tick attached
kill $!
[[ $($KUBECTL logs job-1 --timestamps | sed -n 1p) =~ ^20.{28,33}\ one$ ]]
same "$(tidewater logs job --tail 1 | sort -u | xargs)" 'workers-0 | tick workers-1 | tick'
"#;

const AFTERWARDS: &str = r#"
eventually prints two tidewater logs job --worker 1
[[ $(tidewater logs job --worker 1 --timestamps | sed -n 2p) =~ ^20.{28,33}\ two$ ]]
same "$(tidewater logs job --worker 1 | sed -n 2p)" two
# The agent creates this namespace, so it needs no label.
echo changed >site/index.html
same "$(tidewater shell -n fresh --image "$IMAGE" --cpu 100m --code site -- cat index.html </dev/null)" changed
"#;

/// Pods of an image without any of Tidewater's files get the code, and the CLI and kubectl reach them.
pub fn get_code_and_commands(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let stage = stage(test_env, &[Image::Batch], &[])?;
    let cluster = stage.cluster.command(&[]);
    let cluster = std::iter::once(cluster.get_program()).chain(cluster.get_args());
    let laptop = Laptop::of(test_env, stage.federation.api.places())
        .with("CLUSTER", Vec::from_iter(cluster.map(|word| word.to_string_lossy())).join(" "))
        .with_kubectl(&stage.user.command(&[]))
        .with("IMAGE", Image::Batch.reference())
        .with("LOGS", stage.federation.data_dir(1).join("logs").display())
        .with("AGENT_DIR", stage.federation.agent_dir(0).display())
        .with("PORT", 8000);
    // These jobs mostly sleep, so they share the cluster.
    let follower = laptop.start(logs::BEGIN_IN_PODS)?;
    [START, ssh::SESSIONS, ssh::FORWARDING, enter::INSIDE, AFTERWARDS, setup::BATCH, logs::END_IN_PODS]
        .into_iter()
        .try_for_each(|script| laptop.run(script).map(drop))?;
    laptop.finish(follower)?;
    stage.end()
}

/// Spark copies a jar into its working directory. The class is one of its own libraries'.
const JAR: &str = r#"
mkdir java && echo >java/empty && python3 -m zipfile --create java/app.jar java/empty
cat >java.yaml <<END
{apiVersion: tidewater.dev/v1, kind: Workload, metadata: {name: java}, spec: {code: java, spark: {
  image: "$SPARK_IMAGE", main: app.jar, class: org.apache.hadoop.util.VersionInfo,
  driver: {cpu: 1, memory: 1Gi}, executors: {name: executors, count: 1, cpu: 1, memory: 1Gi}}}}
END
tidewater submit -f java.yaml --wait
has "$(tidewater logs java)" 'Compiled by'
"#;

/// The example runs with real KubeRay and Spark's operator, and its stages share a volume.
pub fn run_the_pipeline(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let stage = stage(test_env, &[Image::Ray, Image::Spark], &[Component::KubeRay, Component::SparkOperator])?;
    stage.runtime.block_on(drivers_may_make_executors(&stage.plane.client(), "default"))?;
    let modes = ["ReadWriteMany"];
    let size = json!({"storage": "1Gi"});
    let folder = json!({"path": "/var/lib/pipeline", "type": "DirectoryOrCreate"});
    let object =
        |kind: &str, spec| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "data"}, "spec": spec});
    let volume = object("PersistentVolume", json!({"capacity": size, "accessModes": modes, "hostPath": folder}));
    let claim = object("PersistentVolumeClaim", json!({"accessModes": modes, "resources": {"requests": size}}));
    stage.cluster.give(&["create", "-f", "-"], &[volume, claim])?;
    let mut laptop = Laptop::of(test_env, stage.federation.api.places())
        .with("CLAIM", "data")
        .with("SPARK_IMAGE", Image::Spark.reference())
        .with("RAY_IMAGE", Image::Ray.reference());
    laptop.patience = Duration::from_secs(1_200);
    python::run_pipeline(&laptop).map_err(|error| error.context(stage.state()))?;
    laptop.run(JAR)?;
    laptop.run(setup::FRAMEWORKS).map_err(|error| error.context(stage.state()))?;
    stage.end()
}
