//! Kubernetes manifests over HTTP: the API takes the files that the CLI takes, and completes them.

use api::Settings;
use coordinator::handle::Consistency;
use engine::level::Level;
use engine::state::State;
use serde_json::Value;

use crate::api_core::http::{Answer, JSON, WORKLOADS, YAML, serve};
use crate::api_core::{Core, batch, info, node};

const JOB: &str = "\
apiVersion: batch/v1
kind: Job
metadata: {name: j}
spec:
  template:
    spec:
      containers: [{name: main, image: busybox}]
      volumes: [{name: v, configMap: {name: code, defaultMode: 0400}}]
";
const CONFIG_MAP: &str = "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: code}\ndata: {a.py: print(1)}\n";
/// Continues [`JOB`] with a claim for two GPUs, and its template.
const CLAIM: &str = "      resourceClaims: [{name: gpus, resourceClaimTemplateName: two}]
---
apiVersion: resource.k8s.io/v1beta1
kind: ResourceClaimTemplate
metadata: {name: two}
spec: {spec: {devices: {requests: [{name: r, deviceClassName: gpu.nvidia.com, count: 2}]}}}
";

fn latest() -> Core {
    at_level(Level::LATEST)
}

fn at_level(level: Level) -> Core {
    Core::start_with(State { level, ..State::default() })
}

pub fn warnings(answer: &Answer) -> String {
    answer.headers.iter().filter(|(name, _)| name == "warning").map(|(_, text)| text.as_str()).collect()
}

fn pod(workload: &Value) -> &Value {
    &workload["spec"]["manifest"]["spec"]["template"]["spec"]
}

#[tokio::test]
async fn job_gets_config_map_and_default_requests() {
    let core = latest();
    let settings = Settings { default_requests: "cpu=250m".parse().unwrap(), ..Settings::default() };
    let api = serve(&core, settings).await;
    let namespace = "---\n{apiVersion: v1, kind: Namespace, metadata: {name: n1}}\n";
    let answer = api.post_yaml(&format!("{JOB}{CONFIG_MAP}{namespace}")).await;
    assert_eq!(answer.code, 201, "{}", answer.body);
    assert!(warnings(&answer).contains("cpu=0.25") && warnings(&answer).contains("Namespace"), "{:?}", answer.headers);
    let workload = answer.json();
    assert_eq!(pod(&workload)["containers"][0]["resources"]["requests"]["cpu"], "0.25");
    assert_eq!(pod(&workload)["volumes"][0]["configMap"]["defaultMode"], 0o400);
    assert_eq!(workload["spec"]["objects"][0]["name"], "code");
    assert!(!answer.body.contains("print(1)"), "the specification has only the digest");
    let copy = answer
        .body
        .replace("\"name\":\"j\"", "\"name\":\"k\"")
        .replace(workload["metadata"]["uid"].as_str().unwrap(), &uuid::Uuid::now_v7().to_string());
    assert_eq!(api.ask("POST", WORKLOADS, &[JSON], &copy).await.code, 201, "an exported workload can be submitted");
}

#[tokio::test]
async fn documents_and_lists_may_mix_kinds() {
    let core = latest();
    let api = serve(&core, Settings::default()).await;
    let answer = api.post_yaml(&format!("{JOB}---\n{}", batch("a", 1, 0))).await;
    assert_eq!((answer.code, answer.json()["items"][1]["name"].as_str()), (201, Some("a")), "{}", answer.body);
    let list = format!("kind: List\nitems:\n- {}", JOB.replace("name: j", "name: k").replace('\n', "\n  "));
    let answer = api.ask("POST", "/apis/tidewater.dev/v1/workloads", &[YAML], &list).await;
    assert_eq!((answer.code, answer.json()["items"][0]["name"].as_str()), (201, Some("k")), "{}", answer.body);
}

#[tokio::test]
async fn generated_name_is_unique_and_idempotent() {
    let core = latest();
    let api = serve(&core, Settings::default()).await;
    let unnamed =
        batch("a", 1, 0).replace("name: a\n", &format!("generateName: a-\n  uid: {}\n", uuid::Uuid::now_v7()));
    let name = |answer: Answer| (answer.code, answer.json()["metadata"]["name"].as_str().unwrap().to_owned());
    let (_, first_choice) = name(api.ask("POST", &format!("{WORKLOADS}?dryRun=All"), &[YAML], &unnamed).await);
    assert_eq!(api.post_yaml(&batch(&first_choice, 1, 0)).await.code, 201);
    let (code, given) = name(api.post_yaml(&unnamed).await);
    assert!(code == 201 && given != first_choice && given.len() == "a-".len() + 5, "{code} {given}");
    assert_eq!(name(api.post_yaml(&unnamed).await), (200, given));
}

#[tokio::test]
async fn kueue_queue_name_selects_existing_pool() {
    let core = latest();
    let api = serve(&core, Settings::default()).await;
    let pool = "apiVersion: tidewater.dev/v1\nkind: ResourcePool\nmetadata: {name: team}\nspec: {}\n";
    assert_eq!(api.ask("POST", "/apis/tidewater.dev/v1/resourcepools", &[YAML], pool).await.code, 201);
    let queued =
        |queue: &str| JOB.replace("name: j", &format!("name: {queue}, labels: {{kueue.x-k8s.io/queue-name: {queue}}}"));
    assert_eq!(api.post_yaml(&queued("team")).await.json()["status"]["pool"], "team");
    let answer = api.post_yaml(&queued("other")).await;
    assert!(
        answer.code == 201 && warnings(&answer).contains("there is no pool"),
        "{} {:?}",
        answer.body,
        answer.headers
    );
}

#[tokio::test]
async fn invalid_kubernetes_manifest_reports_line() {
    let core = latest();
    let api = serve(&core, Settings::default()).await;
    let message =
        api.post_yaml(&JOB.replace("busybox", "busybox, env: [{name: A, value: 1}]")).await.failure(422, "Invalid");
    assert!(message.contains("env[0].value") && message.contains("body:7:"), "{message}");
}

#[tokio::test]
async fn gpu_model_in_fleet_is_known() {
    let core = latest();
    let api = serve(&core, Settings::default()).await;
    let wanted = batch("a", 1, 1).replace("H100", "z9000");
    api.post_yaml(&wanted).await.failure(400, "BadRequest");
    let mut new = node("n", Some("H100"), 8);
    new.sku = Some(protocol::sku::Sku::from_driver("Z9000"));
    core.join(info("c", "eu", &[]), vec![new]).await;
    assert_eq!(api.post_yaml(&wanted).await.json()["spec"]["batch"]["groups"][0]["gpu"][0], "Z9000");
    assert_eq!(api.get("/capacity?sku=z9000").await.json()["rows"][0]["sku"], "Z9000");
    assert_eq!(core.place().await, 1);
}

#[tokio::test]
async fn level_6_accepts_rules_but_no_claims() {
    let core = at_level(Level(6));
    let api = serve(&core, Settings::default()).await;
    let message = api.post_yaml(&format!("{JOB}{CLAIM}")).await.failure(422, "Invalid");
    assert!(message.contains("tidewater upgrade finish"), "{message}");
    let job = format!("{JOB}      runtimeClassName: kata\n    metadata: {{labels: {{app: a}}}}\n");
    let list = format!("{}---\n{}", job.replace("name: j", "name: k"), job.replace("name: j", "name: l"));
    for body in [job, list] {
        let answer = api.post_yaml(&body).await;
        assert_eq!(answer.code, 201, "{}", answer.body);
    }
}

#[tokio::test]
async fn exported_claim_template_still_counts() {
    let core = latest();
    let api = serve(&core, Settings::default()).await;
    let mut copy = api.post_yaml(&format!("{JOB}{CLAIM}")).await.json();
    copy["metadata"] = serde_json::json!({"name": "k"});
    assert_eq!(api.ask("POST", WORKLOADS, &[JSON], &copy.to_string()).await.code, 201);
    let gpus = core.handle.read(Consistency::Linearizable, |view| {
        view.state.workloads.values().map(|workload| workload.spec.gang()[0].each.gpu_milli).collect::<Vec<_>>()
    });
    assert_eq!(gpus.await.unwrap(), [2000, 2000]);
    copy["spec"]["objects"][0]["digest"] = "unknown".into();
    api.ask("POST", WORKLOADS, &[JSON], &copy.to_string()).await.failure(422, "Invalid");
}

#[tokio::test]
async fn files_may_be_sent_as_json() {
    let workload = r#"{"apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": "w"},
        "spec": {"batch": {"command": ["true"], "groups": [{"cpu": 1, "memory": "1Gi"}]}}}"#;
    for body in [format!("\u{feff}{workload}"), format!("# Source: chart\n---\n{workload}"), JOB.to_owned()] {
        let core = latest();
        let api = serve(&core, Settings::default()).await;
        let answer = api.ask("POST", WORKLOADS, &[JSON], &body).await;
        assert_eq!(answer.code, 201, "{body}: {}", answer.body);
    }
}

#[tokio::test]
async fn warnings_about_text_and_fields_reach_all_routes() {
    let job = r#"{"apiVersion": "batch/v1", "kind": "Job", "metadata": {"generateName": "j-"}, "spec": {
        "manualSelector": false, "manualSelector": true,
        "template": {"spec": {"containers": [{"name": "main", "image": "busybox"}]}}}}"#;
    let head = r#""apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": "w"}"#;
    let workload = format!(r#"{{{head}, "spec": {{"manifest": {job}}}}}"#);
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    for format in [JSON, YAML] {
        let core = latest();
        let api = serve(&core, Settings::default()).await;
        for (path, body) in [(WORKLOADS, job), (WORKLOADS, &workload), (jobs, job)] {
            let answer = api.ask("POST", path, &[format], body).await;
            assert_eq!(answer.code, 201, "{}", answer.body);
            for expected in ["body:2:34: manualSelector: it is written twice", "spec.manualSelector: the Job gets"] {
                assert!(warnings(&answer).contains(expected), "{path} {body}: {:?}", answer.headers);
            }
        }
        let answer = api.post_yaml(&JOB.replace("metadata: ", "metadata:\u{a0}")).await;
        assert!(answer.body.contains("body:3:10: there is a no-break space"), "{}", answer.body);
    }
}

#[tokio::test]
async fn syntax_error_in_a_job_is_reported_as_such() {
    let core = latest();
    let api = serve(&core, Settings::default()).await;
    let answer = api.post_yaml(&JOB.replace("      volumes", "\tvolumes")).await;
    assert!(answer.body.contains("body:8:2: it is indented with a tab"), "{}", answer.body);
}
