//! The workload tokens of one attempt. They are requested from the coordinators before anything of
//! the attempt starts, and refreshed before they expire. The runtime decides where a token's text
//! is stored; it is kept nowhere else.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::control::LaunchOrder;
use protocol::ids::{AttemptId, AttemptNumber, MonotonicMs, Uid};
use protocol::token::{TokenRequest, TokenText};
use tokio::sync::{mpsc, oneshot};

use crate::clock;

/// The part of a token's lifetime after which it is refreshed, in thousandths, before jitter is
/// subtracted.
const REFRESHED_AT: u64 = 800;
/// The maximum jitter, in thousandths. Without it, attempts that started together would send their
/// requests at the same time.
const MAX_JITTER: u64 = 100;
/// The first and the longest wait after a failure.
const RETRY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(30));
/// The longest sleep. Timers don't count the time that the machine is suspended, but the token's
/// lifetime does.
const MAX_SLEEP: Duration = Duration::from_secs(10);
/// The maximum number of queued requests.
const QUEUE: usize = 1024;

/// An issued token and its lifetime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedToken {
    /// Its text.
    pub text: TokenText,
    /// Its lifetime, counted from the request.
    pub life: Duration,
}

/// A request for a token, with the channel for its result.
#[derive(Debug)]
pub struct PendingTokenRequest {
    /// The request.
    pub request: TokenRequest,
    /// Receives the token, or the reason why there is none now.
    pub answer: oneshot::Sender<Result<IssuedToken, String>>,
}

/// The queue of requests to the coordinators.
#[derive(Debug, Clone)]
pub struct TokenSource(mpsc::Sender<PendingTokenRequest>);

impl TokenSource {
    /// Creates the queue and its receiver.
    pub fn new() -> (Self, mpsc::Receiver<PendingTokenRequest>) {
        let (asks, asked) = mpsc::channel(QUEUE);
        (Self(asks), asked)
    }

    async fn request_token(&self, request: TokenRequest) -> Result<IssuedToken, String> {
        let gone = || "this agent is shutting down".to_owned();
        let (answer, answered) = oneshot::channel();
        self.0.send(PendingTokenRequest { request, answer }).await.map_err(|_| gone())?;
        answered.await.map_err(|_| gone())?
    }
}

/// A place that stores an attempt's tokens.
pub trait TokenStore: Sync {
    /// A failure to store a token. It must not have the token's text.
    type Error: std::error::Error;

    /// Replaces the token at this index.
    fn put(&self, index: usize, text: &TokenText) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// Returns the time from a token's request to its refresh. `jitter` is any number.
fn refreshed_after(life: Duration, jitter: u64) -> Duration {
    let thousandths = REFRESHED_AT - jitter % (MAX_JITTER + 1);
    life.mul_f64(thousandths as f64 / 1000.0)
}

/// The tokens of one attempt and their refresh times.
pub struct AttemptTokens {
    /// `None` if no tokens can be requested.
    source: Option<TokenSource>,
    attempt: AttemptId,
    audiences: Vec<String>,
    due: BTreeMap<usize, RefreshSchedule>,
    jitter: fn() -> u64,
}

/// The next request of a token.
#[derive(Debug, Clone, Copy)]
struct RefreshSchedule {
    at: MonotonicMs,
    /// Time to wait if that request fails.
    wait: Duration,
    /// True if a request failed since the last success and that was logged.
    failure_logged: bool,
}

impl AttemptTokens {
    /// Creates the tokens of an order, all due now. `jitter` must return a different number each
    /// time.
    pub fn of(order: &LaunchOrder, source: Option<TokenSource>, jitter: fn() -> u64) -> Self {
        let audiences: Vec<String> = order.spec.tokens.iter().map(|token| token.audience.clone()).collect();
        let now = RefreshSchedule { at: MonotonicMs(0), wait: RETRY.0, failure_logged: false };
        let due = (0..audiences.len()).map(|index| (index, now)).collect();
        Self { source, attempt: order.attempt, audiences, due, jitter }
    }

    /// Returns an empty set, for an attempt whose order is unknown.
    pub fn none() -> Self {
        let attempt = AttemptId { workload: Uid(0), number: AttemptNumber(0) };
        Self { source: None, attempt, audiences: vec![], due: BTreeMap::new(), jitter: random }
    }

    /// Requests a token. The error names the audience and the reason.
    async fn request_token(&self, index: usize) -> Result<IssuedToken, String> {
        let audience = &self.audiences[index];
        let request = TokenRequest { attempt: self.attempt, audience: audience.clone() };
        let answer = match &self.source {
            Some(source) => source.request_token(request).await,
            None => Err("this agent can't request it".to_owned()),
        };
        answer.map_err(|why| format!("a token for {audience}: {why}"))
    }

    /// Requests and stores a token that is due.
    async fn refresh_one(&mut self, index: usize, store: &impl TokenStore) -> Result<(), String> {
        let asked = clock::monotonic();
        let fresh = async {
            let IssuedToken { text, life } = self.request_token(index).await?;
            let put = store.put(index, &text).await;
            put.map(|()| life).map_err(|why| format!("the token for {}: {why}", self.audiences[index]))
        };
        let outcome = fresh.await;
        self.schedule_next(index, asked, outcome.as_ref().ok().copied());
        outcome.map(drop)
    }

    /// Schedules the next request of a token. `asked` is the time of the last request, and `life`
    /// the lifetime of its token, or `None` if it failed.
    fn schedule_next(&mut self, index: usize, asked: MonotonicMs, life: Option<Duration>) {
        let after = life.map(|life| refreshed_after(life, (self.jitter)()));
        let Some(due) = self.due.get_mut(&index) else { return };
        match after {
            Some(after) => {
                *due = RefreshSchedule { at: asked.plus(millis(after)), wait: RETRY.0, failure_logged: false }
            }
            None => {
                due.at = clock::monotonic().plus(millis(due.wait));
                due.wait = (due.wait * 2).min(RETRY.1);
            }
        }
    }

    /// Returns the number of tokens.
    pub(super) fn count(&self) -> usize {
        self.audiences.len()
    }

    /// Requests a token for the first time, for as long as it takes. After each failure `waits` is
    /// called with the reason.
    pub async fn first<F: Future<Output = ()>>(&mut self, index: usize, waits: impl Fn(String) -> F) -> TokenText {
        loop {
            let asked = clock::monotonic();
            let outcome = self.request_token(index).await;
            self.schedule_next(index, asked, outcome.as_ref().ok().map(|issued| issued.life));
            match outcome {
                Ok(issued) => return issued.text,
                Err(why) => waits(why).await,
            }
            sleep_until(self.due[&index].at).await;
        }
    }

    /// Requests and stores all tokens for the first time; see [`Self::first`].
    pub async fn fill<F: Future<Output = ()>>(&mut self, store: &impl TokenStore, waits: impl Fn(String) -> F) {
        for index in 0..self.count() {
            while let Err(why) = self.refresh_one(index, store).await {
                waits(why).await;
                sleep_until(self.due[&index].at).await;
            }
        }
    }

    /// Keeps the tokens fresh forever. If there is no new token, the old one stays.
    pub async fn refresh(&mut self, store: &impl TokenStore) -> std::convert::Infallible {
        loop {
            let Some((index, due)) = self.due.iter().min_by_key(|(_, due)| due.at).map(|(i, due)| (*i, *due)) else {
                return std::future::pending().await;
            };
            sleep_until(due.at).await;
            let outcome = self.refresh_one(index, store).await;
            let (attempt, audience) = (self.attempt, &self.audiences[index]);
            let Some(due) = self.due.get_mut(&index) else { continue };
            match outcome {
                Ok(()) => tracing::debug!(%attempt, audience, "refreshed a workload token"),
                Err(why) if !due.failure_logged => {
                    due.failure_logged = true;
                    tracing::warn!(%attempt, why, "a workload token could not be refreshed yet");
                }
                Err(why) => tracing::debug!(%attempt, why, "a workload token could not be refreshed yet"),
            }
        }
    }
}

async fn sleep_until(at: MonotonicMs) {
    loop {
        let left = Duration::from_millis(at.since(clock::monotonic()));
        if left.is_zero() {
            return;
        }
        tokio::time::sleep(left.min(MAX_SLEEP)).await;
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Returns a random number for jitter.
pub fn random() -> u64 {
    uuid::Uuid::new_v4().as_u64_pair().1 & 0xffff
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::Mutex;
    use std::time::Instant;

    use serde_json::json;

    use super::*;

    fn order(audiences: &[&str]) -> LaunchOrder {
        let tokens: Vec<_> =
            audiences.iter().map(|a| json!({"audience": a, "mountPath": format!("/run/{a}")})).collect();
        let attempt = json!({"workload": "00000000-0000-0000-0000-00000000000a", "number": 1});
        let key = json!({"namespace": "a", "name": "b"});
        let order = json!({"attempt": attempt, "key": key, "spec": {"tokens": tokens}, "placement": []});
        serde_json::from_value(order).unwrap()
    }

    /// Records what was stored, in order, with its index. Fails while `refuses` is set.
    #[derive(Default)]
    struct RecordingStore {
        put: Mutex<Vec<(usize, String)>>,
        refuses: Mutex<bool>,
    }

    impl TokenStore for RecordingStore {
        type Error = std::io::Error;

        async fn put(&self, index: usize, text: &TokenText) -> std::io::Result<()> {
            if *self.refuses.lock().unwrap() {
                return Err(std::io::Error::other("the disk is full"));
            }
            self.put.lock().unwrap().push((index, text.reveal().to_owned()));
            Ok(())
        }
    }

    impl RecordingStore {
        fn all(&self) -> Vec<(usize, String)> {
            self.put.lock().unwrap().clone()
        }
    }

    /// Responds to each request with the next of these results, and repeats the last one.
    fn coordinators(answers: Vec<Result<u64, &'static str>>) -> TokenSource {
        let (source, mut asked) = TokenSource::new();
        tokio::spawn(async move {
            let mut number = 0;
            while let Some(PendingTokenRequest { request, answer }) = asked.recv().await {
                let next = answers[number.min(answers.len() - 1)];
                number += 1;
                let text = format!("{} {number}", request.audience);
                let issued = |life| IssuedToken { text: TokenText::new(text), life: Duration::from_millis(life) };
                let _ = answer.send(next.map(issued).map_err(str::to_owned));
            }
        });
        source
    }

    #[test]
    fn tokens_refresh_at_70_to_80_percent() {
        let after = |jitter| refreshed_after(Duration::from_secs(3600), jitter).as_secs();
        assert_eq!([0, 50, 100, 101].map(after), [2880, 2700, 2520, 2880]);
        assert!((0..1000).all(|jitter| (2520..=2880).contains(&after(jitter))));
    }

    #[tokio::test]
    async fn fill_retries_and_reports_missing_tokens() {
        let source = coordinators(vec![Err("no coordinator is connected"), Ok(60_000)]);
        let (stored, told) = (RecordingStore::default(), Mutex::new(vec![]));
        let mut tokens = AttemptTokens::of(&order(&["sts", "vault"]), Some(source), || 0);
        tokens.fill(&stored, |why| async { told.lock().unwrap().push(why) }).await;
        assert_eq!(stored.all(), [(0, "sts 2".to_owned()), (1, "vault 3".to_owned())]);
        assert_eq!(*told.lock().unwrap(), ["a token for sts: no coordinator is connected"]);
    }

    #[tokio::test]
    async fn failed_refresh_keeps_token_and_retries() {
        let source = coordinators(vec![Ok(400), Ok(60_000), Err("no quorum"), Err("no quorum"), Ok(60_000)]);
        let stored = RecordingStore::default();
        let mut tokens = AttemptTokens::of(&order(&["sts", "vault"]), Some(source), || 0);
        let began = Instant::now();
        tokens.fill(&stored, |_| std::future::ready(())).await;
        assert_eq!(stored.all().len(), 2);
        let refreshed = async {
            while stored.all().len() < 3 {
                assert!(began.elapsed() < Duration::from_secs(30), "no token was refreshed");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            // Leaves time for a needless refresh.
            tokio::time::sleep(Duration::from_secs(4)).await;
        };
        tokio::select! {
            () = refreshed => {}
            never = tokens.refresh(&stored) => match never {},
        }
        // Only the first: after 320 ms, and then after another 200 and 400 ms.
        assert_eq!(stored.all(), [(0, "sts 1".to_owned()), (1, "vault 2".to_owned()), (0, "sts 5".to_owned())]);
    }

    #[tokio::test]
    async fn failed_store_requests_new_token() {
        let (stored, told) = (RecordingStore::default(), Mutex::new(vec![]));
        *stored.refuses.lock().unwrap() = true;
        let mut tokens = AttemptTokens::of(&order(&["sts"]), Some(coordinators(vec![Ok(60_000)])), || 0);
        let waits = |why| {
            told.lock().unwrap().push(why);
            *stored.refuses.lock().unwrap() = false;
            std::future::ready(())
        };
        tokens.fill(&stored, waits).await;
        assert_eq!(*told.lock().unwrap(), ["the token for sts: the disk is full"]);
        assert_eq!(stored.all(), [(0, "sts 2".to_owned())]);
    }

    #[tokio::test]
    async fn attempt_without_tokens_requests_none() {
        let stored = RecordingStore::default();
        let mut tokens = AttemptTokens::of(&order(&[]), None, || 0);
        tokens.fill(&stored, |why| async move { panic!("{why}") }).await;
        let never = tokio::time::timeout(Duration::from_millis(50), tokens.refresh(&stored));
        never.await.unwrap_err();
    }
}
