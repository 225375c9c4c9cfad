//! Workloads in doubt after a restore, and resuming them over HTTP.

use crate::api_core::http::{WORKLOADS, serve};
use crate::api_core::{Core, batch, info, node};
use crate::api_kubernetes::KUBECTL;
use api::Settings;
use coordinator::handle::Consistency;
use engine::commands::Command;

#[tokio::test]
async fn in_doubt_workload_is_listed_and_resumable() {
    let before = Core::start();
    before.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&before, Settings::default()).await;
    assert!(api.get("/restored").await.failure(404, "NotFound").contains("no backup was restored"));
    api.post_yaml(&batch("a", 1, 8)).await;
    let state = before.handle.read(Consistency::Stale, |view| view.state.clone()).await.unwrap();

    let core = Core::start_with(state.restored().unwrap());
    let api = serve(&core, Settings::default()).await;
    let open = api.get("/restored").await.json();
    assert_eq!((&open["unheard"][0], &open["inDoubt"][0]["workload"]["name"]), (&"eu-1".into(), &"a".into()));
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    assert_eq!(core.place().await, 0, "it may have run since");

    let resumed = api.ask("POST", &format!("{WORKLOADS}/a/resume"), &[], "").await;
    assert_eq!((resumed.code, &resumed.json()["status"]["phase"]), (200, &"Queued".into()));
    assert_eq!(api.get("/restored").await.json()["inDoubt"].as_array().map(Vec::len), Some(0));
    assert_eq!(core.place().await, 1);
    api.ask("POST", &format!("{WORKLOADS}/b/resume"), &[], "").await.failure(404, "NotFound");
}

#[tokio::test]
async fn watches_do_not_continue_from_lost_changes() {
    let before = Core::start();
    before.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    let state = before.handle.read(Consistency::Stale, |view| view.state.clone()).await.unwrap();
    let lost = (state.applied.0 + 5).to_string();
    let api = serve(&Core::start_with(state.restored().unwrap()), Settings::default()).await;
    for path in ["/api/v1/configmaps", "/apis/tidewater.dev/v1/resourcepools"] {
        let watch = async |version: &str| {
            let path = format!("{path}?watch=true&timeoutSeconds=1&resourceVersion={version}");
            api.ask("GET", &path, &[KUBECTL], "").await.body
        };
        assert!(watch(&lost).await.contains("Expired"), "{path}");
        let list = api.ask("GET", path, &[KUBECTL], "").await.json();
        assert!(!watch(list["metadata"]["resourceVersion"].as_str().unwrap()).await.contains("Expired"), "{path}");
    }
}
