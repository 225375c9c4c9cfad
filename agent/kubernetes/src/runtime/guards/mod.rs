//! Gives leases to the guards in attempts' pods ([`pod_guard::words`]). A guard ends its program
//! when its lease expires.
//!
//! Only the leading agent listens for guards. So if no agent leads, no lease is extended.

pub(super) mod code_server;
mod unauthenticated;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use agent_runtime::clock;
use agent_runtime::code::AttemptCode;
use pod_guard::messages::{CodeRequest, Key, LONGEST, UnverifiedRequest};
use protocol::ids::{AttemptId, MonotonicMs};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::code_server::OfferedCode;
use self::unauthenticated::{Newcomer, Newcomers};

/// The highest number of connected guards. Each sends a request every five seconds.
const MAX_CONNECTIONS: usize = 20_000;
/// The highest number of connected pods that want their code. Others try again.
const MAX_DOWNLOADS: usize = 1_000;
/// The highest number of guards that are counted for one attempt. It exceeds the size of a gang,
/// because pods that an operator replaces have new guards.
const MAX_COUNTED: usize = 200_000;
/// A connection without requests is closed after this time.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// The same for a connection without a valid request yet.
const FIRST_REQUEST_TIME: Duration = Duration::from_secs(3);
/// How long a guard may take to receive a response.
const SEND_TIME: Duration = Duration::from_secs(5);
/// The pause after a connection could not be accepted, for example because no file descriptor was
/// free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// The lease of all guards of one attempt.
#[derive(Default)]
struct GuardLease {
    /// The key with which the guards authenticate.
    key: Option<Key>,
    expires: Option<MonotonicMs>,
    /// Nonces of the guards that have received the lease.
    holders: BTreeSet<String>,
    /// The code that holders of the key may fetch.
    code: Option<OfferedCode>,
}

/// The leases of all attempts.
#[derive(Default)]
pub(crate) struct GuardLeases {
    by_attempt: Mutex<BTreeMap<AttemptId, GuardLease>>,
}

impl GuardLeases {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<AttemptId, GuardLease>> {
        self.by_attempt.lock().expect("no holder of this lock panics")
    }

    /// Sets the key of an attempt's guards.
    pub(crate) fn set_key(&self, attempt: AttemptId, key: Key) {
        self.lock().entry(attempt).or_default().key = Some(key);
    }

    /// Lets an attempt's pods fetch its code.
    pub(crate) fn offer_code(&self, attempt: AttemptId, code: AttemptCode) {
        self.lock().entry(attempt).or_default().code = Some(OfferedCode::new(code));
    }

    /// Returns the code that a line asks for. `None` if it is no authentic request for code.
    fn requested_code(&self, line: &str) -> Option<OfferedCode> {
        let request = CodeRequest::read(line)?;
        let leases = self.lock();
        let lease = leases.get(&request.attempt.parse().ok()?)?;
        lease.code.clone().filter(|_| lease.key.as_ref().is_some_and(|key| request.is_signed_with(key)))
    }

    /// Extends a lease. It never becomes shorter.
    pub(crate) fn extend(&self, attempt: AttemptId, expires: MonotonicMs) {
        let mut leases = self.lock();
        let lease = leases.entry(attempt).or_default();
        lease.expires = lease.expires.max(Some(expires));
    }

    /// Drops the lease of an attempt that has ended.
    pub(crate) fn forget(&self, attempt: AttemptId) {
        self.lock().remove(&attempt);
    }

    /// Returns how many guards have received the lease from this agent. `None` if the attempt has
    /// no guards.
    pub(crate) fn count(&self, attempt: AttemptId) -> Option<usize> {
        let leases = self.lock();
        leases.get(&attempt).filter(|lease| lease.key.is_some()).map(|lease| lease.holders.len())
    }

    /// Returns the response to a guard's request. `None` if the request is not authentic or the
    /// lease has expired.
    fn respond(&self, line: &str, now: MonotonicMs) -> Option<String> {
        let unproved = UnverifiedRequest::read(line)?;
        let attempt: AttemptId = unproved.attempt().parse().ok()?;
        let mut leases = self.lock();
        let GuardLease { key: Some(key), expires: Some(expires), holders, .. } = leases.get_mut(&attempt)? else {
            return None;
        };
        let request = unproved.verified_by(key)?;
        // The guard counts the time from when it sent the request, which is earlier.
        let ttl_ms = expires.since(now);
        if ttl_ms == 0 {
            return None;
        }
        if holders.len() < MAX_COUNTED && !holders.contains(&request.nonce) {
            holders.insert(request.nonce.clone());
        }
        Some(request.answer(key, ttl_ms))
    }
}

/// The permits for connections. Pods that wait for code must not keep guards from their leases.
struct Permits {
    guards: Semaphore,
    downloads: Semaphore,
}

/// Accepts connections of guards until cancelled.
pub(crate) async fn serve(
    listener: TcpListener,
    leases: Arc<GuardLeases>,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    let newcomers = Arc::new(Newcomers::default());
    let guards =
        Arc::new(Permits { guards: Semaphore::new(MAX_CONNECTIONS), downloads: Semaphore::new(MAX_DOWNLOADS) });
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stop.cancelled() => return,
        };
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a guard's connection was not accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        // A guard that is turned away connects again.
        let Some(newcomer) = newcomers.admit(address.ip()) else { continue };
        let leases = leases.clone();
        let guards = guards.clone();
        let stop = stop.clone();
        tasks.spawn(async move {
            tokio::select! {
                () = serve_guard(stream, newcomer, &leases, &guards) => {}
                () = stop.cancelled() => {}
            }
        });
    }
}

/// Responds to a guard's requests. Closes the connection after one that gets no response: the guard
/// connects again, perhaps to another replica.
async fn serve_guard(
    mut stream: TcpStream,
    newcomer: Newcomer,
    leases: &GuardLeases,
    Permits { guards, downloads }: &Permits,
) {
    // Each response is one small packet, and the guard waits for it.
    let _ = stream.set_nodelay(true);
    let mut unread = Vec::with_capacity(LONGEST);
    // The whole request has to arrive in this time, not only a part of it.
    let Ok(Some(mut line)) = timeout(FIRST_REQUEST_TIME, next_line(&mut stream, &mut unread)).await else { return };
    if let Some(code) = leases.requested_code(&line) {
        drop(newcomer);
        if let Ok(_permit) = downloads.try_acquire()
            && let Err(error) = Box::pin(code.send(&mut stream)).await
        {
            tracing::warn!(%error, "a pod has not got its code");
        }
        return;
    }
    let mut newcomer = Some(newcomer);
    let mut permit = None;
    while let Some(response) = leases.respond(&line, clock::monotonic()) {
        match timeout(SEND_TIME, stream.write_all(response.as_bytes())).await {
            Ok(Ok(())) => {}
            _ => return,
        }
        if newcomer.take().is_some() {
            permit = guards.try_acquire().ok();
        }
        if permit.is_none() {
            return;
        }
        let Ok(Some(next)) = timeout(IDLE_TIME, next_line(&mut stream, &mut unread)).await else { return };
        line = next;
    }
}

/// Reads a request. `None` if it is too long, or the connection has ended.
async fn next_line(stream: &mut TcpStream, unread: &mut Vec<u8>) -> Option<String> {
    loop {
        if let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = unread.drain(..=end).collect();
            return String::from_utf8(line).ok();
        }
        if unread.len() > LONGEST || !matches!(stream.read_buf(unread).await, Ok(1..)) {
            return None;
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::net::SocketAddr;

    use pod_guard::messages::{PermissionRequest, nonce};
    use protocol::ids::{AttemptNumber, Uid};

    use super::*;

    fn attempt(number: u32) -> AttemptId {
        AttemptId { workload: Uid(7), number: AttemptNumber(number) }
    }

    fn key() -> Key {
        Key::read(&Key::new_text().unwrap()).unwrap()
    }

    fn asks(attempt: AttemptId) -> PermissionRequest {
        PermissionRequest { attempt: attempt.to_string(), nonce: nonce().unwrap(), asked: 5 }
    }

    const NOW: MonotonicMs = MonotonicMs(1_000);

    #[test]
    fn guard_is_granted_remaining_lease_time() {
        let leases = GuardLeases::default();
        let key = key();
        let question = asks(attempt(1));
        // The lease may be extended before the attempt has a record.
        leases.extend(attempt(1), MonotonicMs(61_000));
        assert_eq!(leases.respond(&question.line(&key), NOW), None, "its key is not known yet");
        leases.set_key(attempt(1), key.clone());
        let answer = leases.respond(&question.line(&key), NOW).unwrap();
        assert_eq!(question.grant(&key, &answer), Some(60_000));
        assert_eq!((leases.count(attempt(1)), leases.count(attempt(2))), (Some(1), None));
        leases.extend(attempt(1), MonotonicMs(40_000));
        let later = leases.respond(&question.line(&key), MonotonicMs(60_999)).unwrap();
        assert_eq!(question.grant(&key, &later), Some(1), "a lease never becomes shorter");
        assert_eq!(leases.respond(&question.line(&key), MonotonicMs(61_000)), None);
        assert_eq!(leases.count(attempt(1)), Some(1), "one guard, however often it asks");
    }

    #[test]
    fn unauthorized_requests_get_no_response() {
        let leases = GuardLeases::default();
        let ours = key();
        leases.set_key(attempt(1), ours.clone());
        assert_eq!(leases.respond(&asks(attempt(1)).line(&ours), NOW), None, "it has no lease");
        assert_eq!(leases.count(attempt(1)), Some(0));
        leases.extend(attempt(1), MonotonicMs(61_000));
        assert_eq!(leases.respond(&asks(attempt(1)).line(&key()), NOW), None);
        assert_eq!(leases.respond(&asks(attempt(2)).line(&ours), NOW), None);
        assert_eq!(leases.respond("GET / HTTP/1.1", NOW), None);
        leases.forget(attempt(1));
        assert_eq!(leases.respond(&asks(attempt(1)).line(&ours), NOW), None);
    }

    /// A server for the guards of one attempt, which has a lease of a minute.
    struct TestServer {
        address: SocketAddr,
        key: Key,
        tasks: TaskTracker,
        stop: CancellationToken,
    }

    impl TestServer {
        async fn start() -> Self {
            let leases = Arc::new(GuardLeases::default());
            let key = key();
            leases.set_key(attempt(1), key.clone());
            leases.extend(attempt(1), clock::monotonic().plus(60_000));
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let tasks = TaskTracker::new();
            let stop = CancellationToken::new();
            tasks.spawn(serve(listener, leases, tasks.clone(), stop.clone()));
            Self { address, key, tasks, stop }
        }
    }

    #[tokio::test]
    async fn idle_connections_do_not_block_guards() {
        let TestServer { address, key, stop, .. } = TestServer::start().await;
        let mut idle = Vec::new();
        for _ in 0..100 {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
        // The server closes the connections beyond its limit at once, and the others after
        // `FIRST_REQUEST_TIME`.
        for stream in &mut idle {
            let ended = timeout(FIRST_REQUEST_TIME * 2, stream.read(&mut [0])).await;
            assert!(!matches!(ended, Err(_) | Ok(Ok(1..))), "it stays open");
        }
        let question = asks(attempt(1));
        let mut guard = TcpStream::connect(address).await.unwrap();
        guard.write_all(question.line(&key).as_bytes()).await.unwrap();
        assert!(guard.read(&mut [0; 64]).await.unwrap() > 0);
        stop.cancel();
    }

    #[tokio::test]
    async fn server_answers_repeated_requests_over_tcp() {
        let TestServer { address, key, tasks, stop } = TestServer::start().await;
        let mut stream = TcpStream::connect(address).await.unwrap();
        for _ in 0..3 {
            let question = asks(attempt(1));
            stream.write_all(question.line(&key).as_bytes()).await.unwrap();
            let mut answer = vec![];
            while !answer.ends_with(b"\n") {
                assert!(stream.read_buf(&mut answer).await.unwrap() > 0);
            }
            let ttl = question.grant(&key, &String::from_utf8(answer).unwrap()).unwrap();
            assert!((50_000..=60_000).contains(&ttl), "{ttl}");
        }
        // A line without end closes the connection.
        stream.write_all(&[b'x'; 4 * LONGEST]).await.unwrap();
        assert_eq!(stream.read_buf(&mut vec![]).await.unwrap_or(0), 0);
        stop.cancel();
        tasks.close();
        tasks.wait().await;
    }
}
