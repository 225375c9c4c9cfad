//! Questions about the past, and logs from the store.

use api::Settings;
use coordinator::handle::Consistency;
use engine::commands::Command;
use history::logs::{LogSettings, LogStore, Part};
use protocol::control::AttemptState;
use protocol::ids::AttemptNumber;

use crate::api_core::http::serve;
use crate::api_core::{Core, batch, info, key, node, now};

#[tokio::test]
async fn bad_parameters_name_their_remedy() {
    let api = serve(&Core::start(), Settings::default()).await;
    for (path, remedy) in [
        ("/usage?since=tuesday", "such as 30d"),
        ("/usage?since=1d&until=2d", "write an earlier time"),
        ("/usage?by=pool,colour", "write pool, user"),
        ("/usage?format=xls", "write json or csv"),
        ("/capacity/history?at=2999-01-01", "tidewater forecast"),
        ("/capacity/history?at=500d", "13 months"),
        ("/capacity/history?at=1d&since=2d", "leave it out"),
        ("/capacity/history?by=user", "cluster and model"),
    ] {
        let message = api.get(path).await.failure(400, "BadRequest");
        assert!(message.contains(remedy), "{path}: {message}");
    }
}

#[tokio::test]
async fn export_has_a_row_for_unknown_time() {
    let api = serve(&Core::start(), Settings::default()).await;
    let csv = api.get("/usage?format=csv").await.body;
    assert!(csv.lines().count() == 2 && csv.contains("upgrade finish"), "{csv}");
}

#[tokio::test]
async fn backup_has_the_usage_up_to_its_time() {
    let core = Core::start();
    core.set(|switches| switches.behind_ms = 3_600_000);
    core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    core.join(info("east", "eu", &["H100"]), vec![node("gpu-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    api.post_yaml(&batch("train", 1, 8)).await;
    core.place().await;
    core.set(|switches| switches.behind_ms = 0);
    let asked_at = now();
    assert_eq!(api.stream("/backup").await.code, 200);
    let restored = core.handle.read(Consistency::Stale, |view| view.state.clone().restored()).await.unwrap().unwrap();
    assert!(restored.accounts.losses[0].since >= asked_at);
}

#[tokio::test]
async fn store_has_the_logs_that_an_agent_lacks() {
    let folder = tempfile::tempdir().unwrap();
    let store = LogStore::open(LogSettings::default(), folder.path()).unwrap();
    let core = Core::start();
    core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    core.join(info("east", "eu", &["H100"]), vec![node("gpu-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings { logs: Some(store.clone()), ..Settings::default() }).await;
    api.post_yaml(&batch("train", 1, 8)).await;
    core.place().await;
    core.report("default/train", AttemptState::Succeeded).await;
    core.set(|switches| switches.log = vec![Err("its agent is gone".into())]);
    assert!(api.get("/logs/default/train").await.body.contains("its agent is gone"));

    let train = key("default/train");
    let id = core
        .handle
        .read(Consistency::Stale, |view| view.state.workloads[&key("default/train")].attempt_id(AttemptNumber(1)));
    let id = id.await.unwrap();
    let log = "2026-01-01T00:00:01.000000000Z first\n2026-01-01T00:00:02.000000000Z last\n";
    store.put(&train.namespace, id, Part::Main, log.into()).await.unwrap();
    store.put(&train.namespace, id, Part::Events, "2026-01-01T00:00:00.000000000Z pulled\n".into()).await.unwrap();
    for (query, expected) in [
        ("", "first\nlast\n"),
        ("follow=true&tailLines=1", "last\n"),
        ("sinceTime=2026-01-01T00:00:02Z", "last\n"),
        ("timestamps=true", log),
        ("events=true", "pulled\n"),
    ] {
        assert_eq!(api.get(&format!("/logs/default/train?{query}")).await.body, expected, "{query}");
    }
}
