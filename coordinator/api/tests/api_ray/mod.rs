//! Ray's Jobs API, with the requests that Ray's client sends.

mod logs;
mod packages;
mod submissions;

use api::Settings;
use coordinator::code::{CodeSettings, CodeStore};
use engine::commands::Command;
use protocol::control::{AttemptState, ClusterInfo};
use protocol::errors::FailureClass;
use protocol::workload::Features;
use serde_json::{Value, json};

use crate::api_core::http::{Answer, JSON, Served, WORKLOADS, serve};
use crate::api_core::{Core, batch, info, node};

/// A federation with a store for code and one node.
struct Site {
    core: Core,
    api: Served,
    code: CodeStore,
    _folder: tempfile::TempDir,
}

impl Site {
    async fn start() -> Self {
        Self::with(Settings::default(), CodeSettings::default()).await
    }

    async fn with(settings: Settings, code: CodeSettings) -> Self {
        let core = Core::start();
        core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
        let cluster = ClusterInfo { features: Features::OF_KUBERNETES, ..info("east", "eu", &["H100"]) };
        core.join(cluster, vec![node("gpu-1", Some("H100"), 8)]).await;
        let folder = tempfile::tempdir().unwrap();
        let code = CodeStore::open(code, folder.path(), core.handle.clone(), vec![]).unwrap();
        let api = serve(&core, Settings { code: Some(code.clone()), ..settings }).await;
        Self { core, api, code, _folder: folder }
    }

    async fn post(&self, prefix: &str, body: &Value) -> Answer {
        self.api.ask("POST", &format!("{prefix}/api/jobs/"), &[JSON], &body.to_string()).await
    }

    /// Submits a job with these fields besides.
    async fn submit(&self, id: &str, mut fields: Value) {
        fields["entrypoint"] = json!("python job.py");
        fields["submission_id"] = json!(id);
        assert_eq!(ok(&self.post("", &fields).await), json!({"job_id": id, "submission_id": id}));
    }

    /// Submits a job, and lets it run.
    async fn run(&self, id: &str, fields: Value) {
        self.submit(id, fields).await;
        assert_eq!(self.core.place().await, 1);
        self.report(id, AttemptState::Running).await;
    }

    async fn report(&self, id: &str, state: AttemptState) {
        self.core.report(&format!("default/{id}"), state).await;
    }

    async fn ask(&self, method: &str, rest: &str) -> Answer {
        self.api.ask(method, &format!("/api/jobs/{rest}"), &[], "").await
    }

    async fn details(&self, id: &str) -> Value {
        ok(&self.ask("GET", id).await)
    }

    async fn spec(&self, name: &str) -> Value {
        ok(&self.api.get(&format!("{WORKLOADS}/{name}")).await)["spec"].take()
    }
}

fn ok(answer: &Answer) -> Value {
    assert_eq!(answer.code, 200, "{}", answer.body);
    answer.json()
}

/// Checks that a response is one short line of plain text with these words.
#[track_caller]
fn refused(answer: &Answer, code: u16, words: &str) {
    let Answer { body, headers, .. } = answer;
    assert!(answer.code == code && body.contains(words), "{code} {words:?}: {} {body:.600}", answer.code);
    assert!(body.len() < 600 && !body.contains('\n'), "{body:.600}");
    assert!(headers.iter().any(|(name, value)| name == "content-type" && value.starts_with("text/plain")), "{body}");
}

fn failure(class: FailureClass, exit_code: i32) -> AttemptState {
    AttemptState::Failed { class, message: "it broke".into(), exit_code: Some(exit_code) }
}

#[tokio::test]
async fn version_enables_all_of_the_client() {
    let site = Site::start().await;
    for prefix in ["", "/ray/team", "/ray/team/workers=2", "/ray/api/api"] {
        let version = ok(&site.api.get(&format!("{prefix}/api/version")).await);
        assert_eq!((&version["version"], &version["ray_version"]), (&json!("4"), &json!("2.52.1")));
    }
}

#[tokio::test]
async fn status_is_final_only_after_the_last_attempt() {
    let site = Site::start().await;
    let metadata = json!({"tidewater.dev/retries": "1", "owner": "ada"});
    site.submit("job", json!({"metadata": metadata, "runtime_env": {"pip": ["torch"]}})).await;
    let shown = async || {
        let details = site.details("job").await;
        json!([details["status"], details["driver_exit_code"], details["end_time"].is_u64()])
    };
    assert_eq!(shown().await, json!(["PENDING", null, false]));
    site.core.place().await;
    assert_eq!(shown().await, json!(["PENDING", null, false]));
    site.report("job", AttemptState::Running).await;
    assert_eq!(shown().await, json!(["RUNNING", null, false]));
    site.report("job", failure(FailureClass::User, 3)).await;
    assert_eq!(shown().await, json!(["PENDING", null, false]));
    let details = site.details("job").await;
    assert_eq!((&details["metadata"], &details["runtime_env"]), (&metadata, &json!({"pip": ["torch"]})));

    for (id, state, expected) in [
        ("good", AttemptState::Succeeded, json!(["SUCCEEDED", 0])),
        ("bad", failure(FailureClass::User, 3), json!(["FAILED", 3])),
    ] {
        site.ask("POST", "job/stop").await;
        site.run(id, json!({})).await;
        site.report(id, state).await;
        let details = site.details(id).await;
        assert_eq!(json!([details["status"], details["driver_exit_code"]]), expected);
        assert!(details["end_time"].as_u64() >= details["start_time"].as_u64());
    }
}

#[tokio::test]
async fn job_is_deleted_only_after_it_has_stopped() {
    let site = Site::start().await;
    site.run("job", json!({})).await;
    refused(&site.ask("DELETE", "job").await, 409, "ray job stop job");
    assert_eq!(ok(&site.ask("POST", "job/stop").await), json!({"stopped": true}));
    assert_eq!(site.details("job").await["status"], "RUNNING");
    site.report("job", AttemptState::Stopped).await;
    assert_eq!(site.details("job").await["status"], "STOPPED");
    assert_eq!(ok(&site.ask("POST", "job/stop").await), json!({"stopped": false}));
    assert_eq!(ok(&site.ask("DELETE", "job").await), json!({"deleted": true}));
    refused(&site.ask("GET", "job").await, 404, "does not exist");
    site.submit("job", json!({})).await;
}

#[tokio::test]
async fn other_workloads_are_out_of_reach() {
    let site = Site::start().await;
    site.submit("job", json!({})).await;
    assert_eq!(site.api.post_yaml(&batch("plain", 1, 0)).await.code, 201);
    let mut copy = json!({"apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": "copy"}});
    copy["spec"] = site.spec("job").await;
    assert_eq!(site.api.ask("POST", WORKLOADS, &[JSON], &copy.to_string()).await.code, 201);
    ok(&site.post("/ray/team", &json!({"entrypoint": "true", "submission_id": "theirs"})).await);
    for id in ["plain", "copy", "theirs", "%FF%2F", "_"] {
        for (method, rest) in [("GET", ""), ("DELETE", ""), ("POST", "/stop"), ("GET", "/logs"), ("GET", "/logs/tail")]
        {
            let (code, words) = if id.contains('%') { (400, "UTF-8") } else { (404, "does not exist") };
            refused(&site.ask(method, &format!("{id}{rest}")).await, code, words);
        }
    }
    assert_eq!(ok(&site.ask("GET", "").await), json!([site.details("job").await]));
    assert_eq!(ok(&site.api.get("/ray/team/api/jobs/").await)[0]["submission_id"], "theirs");
    assert_eq!(ok(&site.api.get("/ray/empty/api/jobs/").await), json!([]));
}

#[tokio::test]
async fn list_spans_batches_and_the_archive() {
    let site = Site::start().await;
    site.core.set(|switches| switches.leaderless = true);
    for number in 0..260 {
        site.submit(&format!("job-{number}"), json!({})).await;
    }
    site.ask("POST", "job-7/stop").await;
    let list = ok(&site.ask("GET", "").await);
    let jobs = list.as_array().unwrap();
    assert_eq!((jobs.len(), jobs.iter().filter(|job| job["status"] == "STOPPED").count()), (260, 1));
}
