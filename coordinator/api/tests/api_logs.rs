//! Logs with cursors. The agent is a mock that ignores all hints, as those before 0.4.0 do.

use api::Settings;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use coordinator::handle::LogFailure;
use protocol::api::LogFrame;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::log_lines::format_time_ns;

use crate::api_core::http::{Served, Streamed, serve};
use crate::api_core::{Core, batch, info, node};

/// A gang of two that is placed.
struct Gang {
    core: Core,
    api: Served,
}

/// The output that a client has received so far.
#[derive(Default)]
struct Received {
    text: String,
    cursor: String,
}

impl Gang {
    async fn placed() -> Self {
        let core = Core::start();
        core.join(info("east", "eu", &["H100"]), vec![node("n", Some("H100"), 8)]).await;
        let api = serve(&core, Settings::default()).await;
        api.post_yaml(&batch("a", 2, 0)).await;
        core.place().await;
        Self { core, api }
    }

    async fn running() -> Self {
        let gang = Self::placed().await;
        gang.core.report("default/a", AttemptState::Running).await;
        gang
    }

    /// Sets the log, whose lines all have one time. It ends with an error unless it is complete.
    fn set_log(&self, lines: &[&str], is_complete: bool) {
        let lines = lines.iter().map(|line| Ok(format!("{}w-{line}\n", format_time_ns(9_000_000_000)).into_bytes()));
        let error = (!is_complete).then(|| Err(LogFailure::Interrupted("the link is lost".into())));
        let log = lines.chain(error).collect();
        self.core.set(|switches| switches.log = log);
    }

    async fn open(&self, query: &str, received: &Received) -> Streamed {
        self.api.stream(&format!("/logs/default/a?{query}&cursor={}", received.cursor)).await
    }
}

impl Received {
    /// Reads frames until the text ends like this, or the response does. Returns the last frame.
    async fn read(&mut self, response: &mut Streamed, end_of_text: Option<&str>) -> LogFrame {
        let mut last = LogFrame::default();
        while end_of_text.is_none_or(|end| !self.text.ends_with(end))
            && let Some(line) = response.line().await
        {
            last = serde_json::from_str(&line).unwrap();
            self.text += str::from_utf8(&BASE64_STANDARD.decode(&last.data).unwrap()).unwrap();
            self.cursor = last.cursor.clone().unwrap_or(self.cursor.clone());
        }
        last
    }
}

#[tokio::test]
async fn members_in_another_order_are_sent_once() {
    let gang = Gang::running().await;
    let mut received = Received::default();
    gang.set_log(&["0 | a", "1 | b"], false);
    let last = received.read(&mut gang.open("", &received).await, None).await;
    assert!(!last.end && last.error.unwrap().contains("the link is lost"));
    gang.set_log(&["1 | b", "1 | c", "0 | a"], true);
    assert!(received.read(&mut gang.open("", &received).await, None).await.end);
    assert_eq!(received.text, "w-0 | a\nw-1 | b\nw-1 | c\n");
}

#[tokio::test]
async fn followed_tail_repeats_nothing_and_loses_nothing() {
    let gang = Gang::running().await;
    let mut received = Received::default();
    let query = "follow=true&tailLines=1";
    gang.set_log(&["1 | 1", "0 | 1", "1 | 2", "0 | 2"], true);
    received.read(&mut gang.open(query, &received).await, Some("0 | 2\n")).await;
    gang.set_log(&[], false);
    assert!(received.read(&mut gang.open(query, &received).await, None).await.waiting.is_some());
    gang.set_log(&["0 | 1", "0 | 2", "0 | 3", "0 | 4", "1 | 1", "1 | 2"], true);
    gang.core.report("default/a", AttemptState::Succeeded).await;
    assert!(received.read(&mut gang.open(query, &received).await, None).await.end);
    assert_eq!(received.text, "w-1 | 2\nw-0 | 2\nw-0 | 3\nw-0 | 4\n");
}

#[tokio::test]
async fn follow_waits_for_each_attempt_and_ends_with_the_workload() {
    let gang = Gang::placed().await;
    let mut received = Received::default();
    gang.set_log(&["0 | too early"], true);
    let mut response = gang.open("follow=true", &received).await;
    gang.set_log(&["0 | try"], true);
    gang.core.report("default/a", AttemptState::Running).await;
    received.read(&mut response, Some("try\n")).await;
    let failure = AttemptState::Failed { class: FailureClass::Infrastructure, message: "lost".into(), exit_code: None };
    gang.core.report("default/a", failure).await;
    while gang.core.place().await == 0 {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    gang.core.report("default/a", AttemptState::Succeeded).await;
    assert!(received.read(&mut response, None).await.end);
    assert_eq!(received.text, "w-0 | try\nw-0 | try\n");
}

#[tokio::test]
async fn replica_that_stops_ends_no_log() {
    let gang = Gang::running().await;
    let mut received = Received::default();
    gang.set_log(&["0 | a"], true);
    let mut response = gang.open("follow=true", &received).await;
    gang.api.stop.cancel();
    let last = received.read(&mut response, None).await;
    assert!(!last.end && last.error.unwrap().contains("shutting down"));
}

#[tokio::test]
async fn proxies_are_told_not_to_buffer_a_log() {
    let gang = Gang::running().await;
    gang.set_log(&["0 | a"], true);
    let headers = gang.api.get("/logs/default/a").await.headers;
    assert!(headers.contains(&("x-accel-buffering".into(), "no".into())), "{headers:?}");
}

#[tokio::test]
async fn wrong_cursors_are_refused() {
    let gang = Gang::running().await;
    let refused =
        async |query: &str, code, reason| gang.api.get(&format!("/logs/default/a?{query}")).await.failure(code, reason);
    assert!(refused("cursor=nonsense", 400, "BadRequest").await.contains("cursor is invalid"));
    assert!(refused("fromAttempt=1", 400, "BadRequest").await.contains("needs follow=true and cursor"));
    assert!(refused("cursor=AQcBAAA", 404, "NotFound").await.contains("was deleted"));
}
