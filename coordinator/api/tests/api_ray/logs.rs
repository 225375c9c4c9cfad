//! A job's log, as a whole and over a WebSocket.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use super::*;

struct Tail {
    socket: WebSocketStream<TcpStream>,
    text: String,
}

/// How a tail has ended.
#[derive(Debug, PartialEq)]
enum End {
    Normally,
    BrokenOff,
}

impl Tail {
    async fn open(site: &Site, id: &str) -> Result<Self, Error> {
        let address = site.api.address;
        let connection = TcpStream::connect(address).await.unwrap();
        let (socket, _) = client_async(format!("ws://{address}/api/jobs/{id}/logs/tail"), connection).await?;
        Ok(Self { socket, text: String::new() })
    }

    async fn read(&mut self) -> Option<End> {
        match tokio::time::timeout(Duration::from_secs(60), self.socket.next()).await.expect(&self.text) {
            Some(Ok(Message::Text(text))) => self.text += &text,
            Some(Ok(Message::Close(Some(frame)))) if frame.code == CloseCode::Normal => return Some(End::Normally),
            Some(Ok(Message::Ping(_))) => {}
            _ => return Some(End::BrokenOff),
        }
        None
    }

    async fn until(&mut self, words: &str) {
        for _ in 0..10 {
            if self.text.contains(words) {
                return;
            }
            assert_eq!(self.read().await, None, "{}", self.text);
        }
        panic!("{words:?} is missing in {:?}", self.text);
    }

    async fn end(&mut self) -> End {
        for _ in 0..10 {
            if let Some(end) = self.read().await {
                return end;
            }
        }
        panic!("it goes on after {:?}", self.text);
    }
}

impl Site {
    /// Sets the log of all attempts. It ends with an error unless it is complete.
    fn set_log(&self, chunks: &[&[u8]], is_complete: bool) {
        let error =
            (!is_complete).then(|| Err(coordinator::handle::LogFailure::Interrupted("the link is lost".into())));
        self.core.set(|switches| switches.log = chunks.iter().map(|chunk| Ok(chunk.to_vec())).chain(error).collect());
    }

    async fn log(&self, id: &str) -> String {
        let answer = ok(&self.ask("GET", &format!("{id}/logs")).await);
        assert_eq!(answer.as_object().unwrap().len(), 1, "the client fails on other keys");
        answer["logs"].as_str().unwrap().to_owned()
    }
}

#[tokio::test]
async fn tail_resumes_within_a_character_without_a_leader() {
    let site = Site::start().await;
    site.run("job", json!({})).await;
    site.set_log(&[b"one \xff\n", b"two \xe2\x98"], false);
    let mut tail = Tail::open(&site, "job").await.unwrap();
    tail.until("two ").await;
    site.core.set(|switches| (switches.no_quorum, switches.leaderless) = (true, true));
    site.set_log(&[b"one", b" \xff\ntwo \xe2\x98\x83\nthree\n"], true);
    tail.until("three\n").await;
    site.set_log(&[b"one \xff\ntwo \xe2\x98\x83\nthree\nlast \xe2"], true);
    site.report("job", AttemptState::Succeeded).await;
    assert_eq!(tail.end().await, End::Normally);
    assert_eq!(tail.text, "one \u{fffd}\ntwo ☃\nthree\nlast \u{fffd}");
    site.core.set(|switches| switches.no_quorum = false);
    assert_eq!(site.log("job").await, tail.text);
}

#[tokio::test]
async fn tail_stays_open_in_the_queue_and_between_attempts() {
    let site = Site::start().await;
    site.submit("job", json!({})).await;
    assert_eq!(site.log("job").await, "");
    let mut tail = Tail::open(&site, "job").await.unwrap();
    tail.until("[tidewater] the job waits as workload default/job: ").await;
    site.set_log(&[b"work"], true);
    site.core.place().await;
    site.report("job", AttemptState::Running).await;
    tail.until("work").await;
    site.report("job", failure(FailureClass::Infrastructure, 137)).await;
    while site.core.place().await == 0 {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    site.report("job", failure(FailureClass::User, 1)).await;
    assert_eq!(tail.end().await, End::Normally);
    let expected = "work\n[tidewater] the job starts again, as attempt 2\nwork";
    let lines = Vec::from_iter(tail.text.lines().filter(|line| !line.contains("the job waits")));
    assert_eq!((lines.join("\n").as_str(), site.log("job").await.as_str()), (expected, expected));
}

#[tokio::test]
async fn tail_explains_a_slow_start() {
    let site = Site::start().await;
    site.submit("job", json!({})).await;
    assert_eq!(site.core.place().await, 1);
    let mut tail = Tail::open(&site, "job").await.unwrap();
    tail.until("[tidewater] the job waits as workload default/job: ").await;
    assert!(tail.text.contains("east"), "{}", tail.text);
}

#[tokio::test]
async fn large_message_of_a_client_ends_its_tail() {
    let site = Site::start().await;
    site.submit("job", json!({})).await;
    let mut tail = Tail::open(&site, "job").await.unwrap();
    tail.socket.send(Message::text("x".repeat(4097))).await.unwrap();
    assert_eq!(tail.end().await, End::BrokenOff);
}

#[tokio::test]
async fn unreadable_log_is_noted() {
    let settings = Settings { timeout: Duration::from_secs(1), ..Settings::default() };
    let site = Site::with(settings, CodeSettings::default()).await;
    site.run("job", json!({})).await;
    site.set_log(&[b"part"], false);
    site.report("job", AttemptState::Succeeded).await;
    let mut tail = Tail::open(&site, "job").await.unwrap();
    assert_eq!(tail.end().await, End::Normally);
    assert_eq!(
        tail.text,
        "part\n[tidewater] the log of attempt 1 may be incomplete: the log was interrupted: the link is lost\n"
    );
    assert_eq!(site.log("job").await, tail.text);
}

#[tokio::test]
async fn tail_breaks_off_without_a_final_status() {
    let site = Site::start().await;
    let mut tails = vec![];
    for id in ["stopped", "deleted", "queued"] {
        site.submit(id, json!({})).await;
        tails.push(Tail::open(&site, id).await.unwrap());
    }
    site.ask("POST", "stopped/stop").await;
    assert_eq!(tails[0].end().await, End::Normally);
    assert_eq!(site.api.ask("DELETE", &format!("{WORKLOADS}/deleted"), &[], "").await.code, 200);
    site.submit("deleted", json!({})).await;
    assert_eq!(tails[1].end().await, End::BrokenOff);
    site.api.stop.cancel();
    assert_eq!(tails[2].end().await, End::BrokenOff);
}

#[tokio::test]
async fn tails_of_a_replica_are_limited() {
    let site = Site::with(Settings { max_ray_tails: 1, ..Settings::default() }, CodeSettings::default()).await;
    site.submit("job", json!({})).await;
    refused(&site.ask("GET", "job/logs/tail").await, 400, "needs a WebSocket");
    let first = Tail::open(&site, "job").await.unwrap();
    assert!(matches!(Tail::open(&site, "job").await, Err(Error::Http(response)) if response.status() == 429));
    drop(first);
    let reopened = async {
        while Tail::open(&site, "job").await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), reopened).await.expect("a client that leaves frees its place");
}

#[tokio::test]
async fn whole_log_has_its_last_8_mib() {
    let site = Site::start().await;
    site.run("job", json!({})).await;
    let chunk = "☃".repeat(20_000);
    site.set_log(&[vec![chunk.as_bytes(); 300], vec![b"end"]].concat(), true);
    let log = site.log("job").await;
    let (note, rest) = log.split_once('\n').unwrap();
    assert!(note.contains("the last 8 MiB") && rest.ends_with("☃end"), "{note}");
    assert!(((8 << 20) - 2..=8 << 20).contains(&rest.len()), "{}", rest.len());
}
