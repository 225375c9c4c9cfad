//! Questions about the past, and logs from the store.

use std::time::Duration;

use api::Settings;
use coordinator::backup::Backup;
use coordinator::handle::{Consistency, LogFailure};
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
    let file = api.download("/backup").await;
    let restored = Backup::read(&file).unwrap().state.restored().unwrap();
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
    core.set(|switches| switches.log = vec![Err(LogFailure::Interrupted("its agent is gone".into()))]);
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

#[tokio::test]
async fn collector_keeps_the_first_128_workers() {
    let folder = tempfile::tempdir().unwrap();
    let store = LogStore::open(LogSettings::default(), folder.path()).unwrap();
    let core = Core::start();
    core.join(info("east", "eu", &["H100"]), vec![node("gpu-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    let ray = "{entrypoint: x, head: {cpu: 1, memory: 2Gi}, workers: [{name: w, count: 1, cpu: 1, memory: 1Gi}]}";
    api.post_yaml(&format!(
        "{{apiVersion: tidewater.dev/v1, kind: Workload, metadata: {{name: r}}, spec: {{ray: {ray}}}}}"
    ))
    .await;
    core.place().await;
    // The agent has a log for any number, as if it had replaced its worker again and again.
    core.set(|switches| switches.log = vec![Ok(b"output\n".to_vec())]);
    core.set(|switches| switches.agents = [("east".parse().unwrap(), String::new())].into());
    core.report("default/r", AttemptState::Succeeded).await;
    let id =
        |view: &coordinator::handle::View<'_>| view.state.workloads[&key("default/r")].attempt_id(AttemptNumber(1));
    let id = core.handle.read(Consistency::Stale, id).await.unwrap();
    let (collecting, backlog) = history::logs::collect(core.handle.clone(), store.clone());
    tokio::spawn(collecting);
    assert_eq!(backlog.finish(&"east".parse().unwrap(), Duration::from_secs(60)).await, 0);
    for (part, is_kept) in [(Part::Main, true), (Part::Worker(127), true), (Part::Worker(128), false)] {
        assert_eq!(store.get(&key("default/r").namespace, id, part).await.unwrap().is_some(), is_kept, "{part}");
    }
}

#[tokio::test]
async fn collector_gives_up_a_log_that_never_opens() {
    let folder = tempfile::tempdir().unwrap();
    let store = LogStore::open(LogSettings::default(), folder.path()).unwrap();
    let core = Core::start();
    core.join(info("east", "eu", &["H100"]), vec![node("gpu-1", Some("H100"), 8)]).await;
    serve(&core, Settings::default()).await.post_yaml(&batch("train", 1, 8)).await;
    core.place().await;
    core.set(|switches| switches.log = vec![Err(LogFailure::Interrupted("forbidden".into()))]);
    core.set(|switches| switches.agents = [("east".parse().unwrap(), String::new())].into());
    core.report("default/train", AttemptState::Succeeded).await;
    let (collecting, backlog) = history::logs::collect(core.handle.clone(), store);
    tokio::spawn(collecting);
    // Each call ends the pause before the next try.
    let hurry = async || backlog.finish(&"east".parse().unwrap(), Duration::from_millis(100)).await;
    assert_eq!(hurry().await, 1);
    tokio::time::timeout(Duration::from_secs(60), async { while hurry().await > 0 {} }).await.unwrap();
}
