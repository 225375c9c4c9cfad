//! Replicas that share one Lease, in virtual time: two never act at the same time, whatever is
//! lost, late or skewed.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use kube::client::Body;
use proptest::prelude::*;
use protocol::ids::{MonotonicMs, Term};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::election::{Election, LeaseRequest, LeaseResponse, LossReason, NextStep};
use super::gate::Gate;
use super::lease::{LeaseWriter, ObservedLease};
use super::settings::{LeaseSettings, LeaseTimes};
use super::{Leadership, LeaseError};
use crate::kube::federation::FederationId;
use crate::kube::with_causes;

const TIMES: (u64, u64, u64) = (15_000, 10_000, 2_000);

/// An API server with one Lease.
#[derive(Default)]
struct Server {
    lease: Option<Lease>,
    version: u64,
    uid: u128,
}

impl Server {
    fn read(&self) -> LeaseResponse {
        self.lease
            .clone()
            .map_or(LeaseResponse::Absent, |lease| LeaseResponse::Lease(ObservedLease::new(lease).unwrap()))
    }

    fn delete(&mut self) {
        self.lease = None;
    }

    /// Carries out a request of the replica `me`, whose wall clock says `wall`.
    fn carry_out(&mut self, me: &str, request: &LeaseRequest, term: u64, wall: i64) -> LeaseResponse {
        let writer = LeaseWriter {
            namespace: "own",
            name: "agent-here",
            identity: me,
            federation: &FederationId::default(),
            times: &LeaseTimes::default(),
            term: Term(term),
            now: Timestamp::from_millisecond(wall).unwrap(),
        };
        match request {
            LeaseRequest::Read => self.read(),
            LeaseRequest::Acquire(current) => self.write(current.as_ref(), writer.acquire(current.as_ref())),
            LeaseRequest::Renew(current) => self.write(Some(current), writer.renew(current)),
        }
    }

    fn release(&mut self, me: &str, wall: i64) {
        let LeaseResponse::Lease(lease) = self.read() else { return };
        let (times, federation) = (&LeaseTimes::default(), &FederationId::default());
        let (term, now) = (Term(0), Timestamp::from_millisecond(wall).unwrap());
        let writer = LeaseWriter { namespace: "own", name: "agent-here", identity: me, federation, times, term, now };
        let released = writer.release(&lease);
        self.write(Some(&lease), released);
    }

    fn write(&mut self, current: Option<&ObservedLease>, mut object: Lease) -> LeaseResponse {
        match (&self.lease, current) {
            (None, Some(_)) => return LeaseResponse::Absent,
            (Some(_), None) => return LeaseResponse::Conflict,
            (Some(there), Some(current)) if there.metadata.resource_version != Some(current.version.clone()) => {
                return LeaseResponse::Conflict;
            }
            (None, None) => {
                self.uid += 1;
                object.metadata.uid = Some(uuid::Uuid::from_u128(self.uid).to_string());
            }
            (Some(_), Some(_)) => {}
        }
        // Like the API server, which makes no new version if nothing changes.
        if self.lease.as_ref() == Some(&object) {
            return self.read();
        }
        self.version += 1;
        object.metadata.resource_version = Some(self.version.to_string());
        self.lease = Some(object);
        self.read()
    }
}

fn candidate(me: &str, now: u64) -> Election {
    Election::new(me.to_owned(), None, LeaseTimes::default(), MonotonicMs(now))
}

/// Carries out all steps of a replica that are due at `now`, without delay. Returns the reason if
/// it lost the Lease.
fn run_steps(server: &mut Server, me: &str, election: &mut Election, now: u64) -> Option<LossReason> {
    loop {
        match election.next_step(MonotonicMs(now)) {
            NextStep::Wait(until) => {
                assert!(until.0 > now, "it would never wait");
                return None;
            }
            NextStep::Lost(lost) => return Some(lost),
            NextStep::Send(request) => {
                let response = server.carry_out(me, &request, 0, now as i64);
                election.handle_response(&request, MonotonicMs(now), response, MonotonicMs(now));
            }
        }
    }
}

fn is_acting(election: &Election, now: u64) -> bool {
    election.acts_until(MonotonicMs(now)).is_some()
}

/// Returns a leader `a`, which created the Lease at 0, and a candidate `b` that has seen that.
fn led() -> (Server, Election, Election, u64) {
    let (mut server, mut a, mut b) = (Server::default(), candidate("a", 0), candidate("b", 0));
    for now in (0..=16_000).step_by(250) {
        assert_eq!(run_steps(&mut server, "a", &mut a, now), None);
        assert_eq!(run_steps(&mut server, "b", &mut b, now), None);
        assert_eq!(is_acting(&a, now), now >= TIMES.0, "at {now} ms");
        assert!(!is_acting(&b, now));
    }
    (server, a, b, 16_000)
}

#[test]
fn recreated_lease_waits_out_previous_leader() {
    let (mut server, mut a, mut b, start) = led();
    server.delete();
    let mut a_lost = None;
    for now in (start..start + 40_000).step_by(250) {
        a_lost = a_lost.or_else(|| run_steps(&mut server, "a", &mut a, now));
        run_steps(&mut server, "b", &mut b, now);
        assert!(!(is_acting(&a, now) && is_acting(&b, now)));
        // It noticed at its next read.
        assert_eq!(is_acting(&b, now), now >= start + 250 + TIMES.0, "at {now} ms");
    }
    assert_eq!(a_lost, Some(LossReason::Taken { holder: "b".to_owned() }));
}

#[test]
fn disconnected_leader_stops_before_takeover() {
    let (mut server, mut a, mut b, start) = led();
    a.renew_now(MonotonicMs(start));
    let NextStep::Send(request) = a.next_step(MonotonicMs(start)) else { panic!("it renews") };
    // The response is lost, so the deadline of the previous renewal counts.
    server.carry_out("a", &request, 0, start as i64);
    let deadline = a.held_period().unwrap().1.0;
    let mut took_over = None;
    for now in (start..start + 20_000).step_by(50) {
        assert_eq!(is_acting(&a, now), now < deadline);
        run_steps(&mut server, "b", &mut b, now);
        if is_acting(&b, now) {
            took_over.get_or_insert(now);
        }
    }
    let after = took_over.unwrap() - start;
    assert!((TIMES.0..=TIMES.0 + 500).contains(&after), "{after} ms");
    assert_eq!(a.next_step(MonotonicMs(deadline)), NextStep::Lost(LossReason::Deadline { deadline_ms: TIMES.1 }));
    assert!(!is_acting(&a, start + 1), "once lost it is lost for good");
}

#[test]
fn renewal_deadline_counts_from_request() {
    let (_, mut a, _, start) = led();
    a.renew_now(MonotonicMs(start));
    let NextStep::Send(request) = a.next_step(MonotonicMs(start)) else { panic!("it renews") };
    let LeaseRequest::Renew(current) = &request else { panic!("it renews") };
    // The response takes 9 s.
    a.handle_response(&request, MonotonicMs(start), LeaseResponse::Lease(current.clone()), MonotonicMs(start + 9_000));
    assert!(is_acting(&a, start + TIMES.1 - 1) && !is_acting(&a, start + TIMES.1));
}

#[test]
fn leader_survives_lost_renewal_response() {
    let (mut server, mut a, _, start) = led();
    a.renew_now(MonotonicMs(start));
    let NextStep::Send(request) = a.next_step(MonotonicMs(start)) else { panic!("it renews") };
    server.carry_out("a", &request, 0, start as i64);
    a.handle_response(&request, MonotonicMs(start), LeaseResponse::Failed, MonotonicMs(start + 100));
    let again = start + 100 + TIMES.2;
    assert_eq!(run_steps(&mut server, "a", &mut a, again), None);
    assert_eq!(a.acts_until(MonotonicMs(again)), Some(MonotonicMs(again + TIMES.1)));
}

#[test]
fn released_lease_is_acquired_on_next_poll() {
    let (mut server, _, mut b, start) = led();
    server.release("a", start as i64);
    run_steps(&mut server, "b", &mut b, start + 250);
    assert!(is_acting(&b, start + 250));
    let LeaseResponse::Lease(lease) = server.read() else { panic!("it is there") };
    assert_eq!((lease.transitions(), lease.holder.as_deref()), (1, Some("b")));
}

#[test]
fn restarted_leader_waits_only_for_safety_margin() {
    let (mut server, a, mut b, start) = led();
    drop(a);
    let mut again = Election::new("a2".to_owned(), Some("a".to_owned()), LeaseTimes::default(), MonotonicMs(start));
    let margin = TIMES.0 - TIMES.1;
    for now in (start..start + 30_000).step_by(250) {
        run_steps(&mut server, "b", &mut b, now);
        run_steps(&mut server, "a2", &mut again, now);
        assert_eq!(is_acting(&again, now), now >= start + margin, "at {now} ms");
        assert!(!is_acting(&b, now));
    }
}

#[test]
fn lease_liveness_ignores_wall_clock() {
    let (mut server, mut a, mut b, start) = led();
    // The leader's wall clock stops, then goes back by an hour. Each renewal still changes the
    // Lease.
    for now in (start..start + 60_000).step_by(250) {
        let wall = if now < start + 30_000 { 5 } else { -3_600_000 };
        while let NextStep::Send(request) = a.next_step(MonotonicMs(now)) {
            let response = server.carry_out("a", &request, 0, wall);
            a.handle_response(&request, MonotonicMs(now), response, MonotonicMs(now));
        }
        run_steps(&mut server, "b", &mut b, now);
        assert!(is_acting(&a, now) && !is_acting(&b, now), "at {now} ms");
    }
}

#[test]
fn takeover_race_loser_waits_again() {
    let (mut server, _, mut b, start) = led();
    let mut c = candidate("c", start);
    for now in (start..start + TIMES.0).step_by(250) {
        run_steps(&mut server, "b", &mut b, now);
        run_steps(&mut server, "c", &mut c, now);
    }
    let now = start + TIMES.0 + 250;
    let asks = [&mut b, &mut c].map(|one| {
        loop {
            match one.next_step(MonotonicMs(now)) {
                NextStep::Send(LeaseRequest::Acquire(current)) => break LeaseRequest::Acquire(current),
                NextStep::Send(request) => {
                    one.handle_response(&request, MonotonicMs(now), server.read(), MonotonicMs(now))
                }
                other => panic!("{other:?}"),
            }
        }
    });
    for (me, one, request) in [("b", &mut b, &asks[0]), ("c", &mut c, &asks[1])] {
        let response = server.carry_out(me, request, 0, now as i64);
        one.handle_response(request, MonotonicMs(now), response, MonotonicMs(now));
    }
    run_steps(&mut server, "c", &mut c, now);
    assert!(is_acting(&b, now) && !is_acting(&c, now));
    assert!(!is_acting(&c, now + TIMES.0 - 1));
}

#[test]
fn lease_keeps_highest_term_across_leaders() {
    let mut server = Server::default();
    let term = |server: &Server| match server.read() {
        LeaseResponse::Lease(lease) => lease.term(),
        other => panic!("{other:?}"),
    };
    server.carry_out("a", &LeaseRequest::Acquire(None), 7, 0);
    let LeaseResponse::Lease(lease) = server.read() else { panic!("it is there") };
    server.carry_out("a", &LeaseRequest::Renew(lease), 9, 1);
    server.release("a", 2);
    assert_eq!(term(&server), Term(9));
    let LeaseResponse::Lease(lease) = server.read() else { panic!("it is there") };
    server.carry_out("b", &LeaseRequest::Acquire(Some(lease)), 0, 3);
    assert_eq!(term(&server), Term(9));
}

/// A replica of the random histories, where requests and responses take some time.
struct Replica {
    name: String,
    election: Option<Election>,
    /// The request on its way, with the times at which it was sent, arrives, and gets its response.
    sent: Option<(LeaseRequest, u64, u64, u64)>,
    response: Option<LeaseResponse>,
    /// The process is suspended until then.
    paused_until: u64,
    restarts: u32,
    /// The name under which it led last, which it knows after a restart.
    led: Option<String>,
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    /// Two replicas never act at the same time, though requests and responses are late or lost,
    /// wall clocks differ, replicas are suspended or killed and restarted under another name, and
    /// the Lease is deleted. Once the faults end, one leads.
    #[test]
    fn at_most_one_replica_acts(faults in prop::collection::vec((0u8..8, 0usize..3, 0u64..30_000, 50u64..20_000), 0..40)) {
        let mut server = Server::default();
        let mut replicas: Vec<Replica> = (0..3).map(|n| Replica {
            name: format!("p{n}.0"), election: Some(candidate(&format!("p{n}.0"), 0)), sent: None, response: None, paused_until: 0, restarts: 0, led: None,
        }).collect();
        let mut slow = [(0u64, 0u64); 3];
        let mut lost = [0u64; 3];
        let mut faults = faults.into_iter();
        let mut next_fault = 0;
        let mut calm_since = None;
        for now in (0u64..).step_by(50) {
            if now >= next_fault && calm_since.is_none() {
                match faults.next() {
                    None => { calm_since = Some(now); slow = Default::default(); lost = Default::default(); }
                    Some((kind, who, long, pause)) => {
                        next_fault = now + pause;
                        match kind {
                            0 => replicas[who].paused_until = now + long,
                            1 => { replicas[who].election = None; replicas[who].paused_until = now + long / 4; }
                            2 => slow[who] = (long / 2, 100),
                            3 => slow[who] = (100, long / 2),
                            4 => lost[who] = now + long,
                            5 => server.delete(),
                            6 => slow[who] = (0, 0),
                            _ => if let Some(name) = replicas.iter().find(|p| p.election.as_ref().is_some_and(|e| e.held_period().is_some())).map(|p| p.name.clone()) {
                                // The leader is stopped cleanly.
                                let place = replicas.iter().position(|p| p.name == name).unwrap();
                                let may = replicas[place].election.take().is_some_and(|e| e.may_release(MonotonicMs(now)));
                                if may && matches!(server.read(), LeaseResponse::Lease(lease) if lease.holder == Some(name.clone())) {
                                    server.release(&name, now as i64);
                                }
                            },
                        }
                    }
                }
            }
            for (n, replica) in replicas.iter_mut().enumerate() {
                // A request arrives even if its sender is suspended or gone.
                if let Some((request, _, arrives, _)) = &replica.sent
                    && *arrives <= now && replica.response.is_none()
                {
                    let wall = now as i64 + [0, 600_000, -600_000][n];
                    replica.response = Some(server.carry_out(&replica.name, request, 0, wall));
                }
                if now < replica.paused_until {
                    continue;
                }
                let Some(election) = &mut replica.election else {
                    if replica.sent.as_ref().is_none_or(|_| replica.response.is_some()) {
                        replica.restarts += 1;
                        replica.name = format!("p{n}.{}", replica.restarts);
                        (replica.sent, replica.response) = (None, None);
                        let (name, before) = (replica.name.clone(), replica.led.clone());
                        replica.election = Some(Election::new(name, before, LeaseTimes::default(), MonotonicMs(now)));
                    }
                    continue;
                };
                if let Some((request, sent, _, back)) = replica.sent.clone() {
                    let timed_out = now >= sent + 4_000;
                    if (back <= now && replica.response.is_some() && now >= lost[n]) || (timed_out && replica.response.is_some()) {
                        let response = replica.response.take().unwrap();
                        let response = if timed_out || now < lost[n] { LeaseResponse::Failed } else { response };
                        election.handle_response(&request, MonotonicMs(sent), response, MonotonicMs(now));
                        replica.sent = None;
                    }
                }
                if replica.sent.is_none() {
                    match election.next_step(MonotonicMs(now)) {
                        NextStep::Send(request) => {
                            let arrives = now + slow[n].0;
                            replica.sent = Some((request, now, arrives, arrives + slow[n].1));
                        }
                        NextStep::Wait(_) => {}
                        NextStep::Lost(_) => replica.election = None,
                    }
                }
            }
            replicas.iter_mut().filter(|p| p.election.as_ref().is_some_and(|e| is_acting(e, now))).for_each(|p| p.led = Some(p.name.clone()));
            // Suspended replicas count too: requests that they have sent may still arrive.
            let acting: Vec<&str> = replicas.iter()
                .filter(|p| p.election.as_ref().is_some_and(|e| is_acting(e, now)))
                .map(|p| &*p.name).collect();
            prop_assert!(acting.len() < 2, "at {now} ms {acting:?} act");
            if let Some(calm) = calm_since && now > calm + 100_000 {
                prop_assert_eq!(acting.len(), 1, "nobody leads");
                break;
            }
        }
    }
}

/// Returns a client of an API server that has this Lease, and rejects all changes of it.
fn client_of(lease: Lease) -> kube::Client {
    let lease = serde_json::to_vec(&lease).unwrap();
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let (code, body) = match *request.method() {
            http::Method::GET => (200, lease.clone()),
            _ => (409, br#"{"kind":"Status","code":409,"reason":"Conflict","message":"it changed"}"#.to_vec()),
        };
        let response = http::Response::builder().status(code).body(Body::from(body)).unwrap();
        std::future::ready(Ok::<_, std::convert::Infallible>(response))
    });
    kube::Client::new(service, "own")
}

#[tokio::test]
async fn lease_of_another_federation_is_rejected() {
    let mut server = Server::default();
    server.carry_out("a", &LeaseRequest::Acquire(None), 0, 0);
    let lease = |federation: Option<&str>| {
        let mut lease = server.lease.clone().unwrap();
        let annotations = lease.metadata.annotations.get_or_insert_default();
        annotations.remove("tidewater.dev/federation");
        annotations.extend(federation.map(|id| ("tidewater.dev/federation".to_owned(), id.to_owned())));
        lease
    };
    let led = async |lease, patience| {
        let settings = LeaseSettings {
            namespace: "own".into(),
            name: "agent-here".into(),
            make_namespace: false,
            times: LeaseTimes::default(),
            folder: None,
        };
        let mut leadership = Leadership::stand(client_of(lease), settings, "ours".into()).unwrap();
        tokio::time::timeout(patience, leadership.leads()).await
    };
    let Ok(Err(error)) = led(lease(Some("theirs")), Duration::from_secs(60)).await else { panic!("it is refused") };
    assert!(matches!(error, LeaseError::OtherFederation { .. }), "{error}");
    let command = "kubectl annotate lease agent-here --namespace own tidewater.dev/federation-";
    assert!(error.to_string().ends_with(command), "{error}");
    // Release 0.1.0 wrote no federation. It keeps what a later one has written.
    for lease in [lease(None), lease(Some("ours"))] {
        assert!(led(lease, Duration::from_millis(500)).await.is_err(), "it waits for the holder");
    }
}

/// `Instant` stands still while a machine is suspended. A deadline on it would pass late, when
/// another replica or attempt already runs.
#[test]
fn lease_deadlines_avoid_std_instant() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = std::fs::read_dir(root.join("src/kube/leadership")).unwrap();
    let elsewhere = ["../cluster/src/lease.rs", "../cluster/src/fence.rs", "src/runtime/guards/mod.rs"];
    let files = folder.map(|entry| entry.unwrap().path()).filter(|file| !file.ends_with("tests.rs"));
    let files: Vec<_> = files.chain(elsewhere.map(|file| root.join(file))).collect();
    assert!(files.len() > 8, "{files:?}");
    for file in files {
        let uses = std::fs::read_to_string(&file).unwrap().contains("Instant");
        assert!(!uses, "{} uses Instant: take the time from agent_runtime::clock", file.display());
    }
}

/// Returns the address of a server that has a config map, and the methods of all complete requests
/// to it.
pub(crate) async fn server() -> (std::net::SocketAddr, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, sent) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(vec![])));
    let heard = sent.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut lines) = (BufReader::new(stream), vec![]);
            let mut line = String::new();
            while stream.read_line(&mut line).await.is_ok_and(|n| n > 2) {
                lines.push(std::mem::take(&mut line).to_lowercase());
            }
            let length = lines.iter().find_map(|line| line.strip_prefix("content-length: ")?.trim().parse().ok());
            let mut body = vec![0; length.unwrap_or(0)];
            if stream.read_exact(&mut body).await.is_err() || lines.is_empty() {
                continue;
            }
            heard.lock().unwrap().push(lines[0].split(' ').next().unwrap_or_default().to_owned());
            let map = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"m"}}"#;
            let response =
                format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{map}", map.len());
            stream.into_inner().write_all(response.as_bytes()).await.unwrap();
        }
    });
    (address, sent)
}

#[tokio::test]
async fn shut_gate_makes_client_read_only() {
    let (address, sent) = server().await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("kubeconfig");
    let config = serde_json::json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "here",
        "clusters": [{"name": "c", "cluster": {"server": format!("http://{address}")}}],
        "users": [{"name": "u", "user": {}}],
        "contexts": [{"name": "here", "context": {"cluster": "c", "user": "u"}}],
    });
    std::fs::write(&file, config.to_string()).unwrap();
    let gate = Arc::new(Gate::new());
    let access = crate::kube::Access::Kubeconfig { file, context: None };
    let client = crate::kube::connect_behind(&access, gate.clone()).await.unwrap();
    let maps: Api<ConfigMap> = Api::namespaced(client, "n");
    let map = ConfigMap::default();
    let makes = async || maps.create(&PostParams::default(), &map).await;
    let ends = async || maps.delete("m", &DeleteParams::default()).await;

    let refused = makes().await.unwrap_err();
    assert!(with_causes(&refused).contains("does not lead"), "{refused:?}");
    maps.get("m").await.unwrap();
    gate.open_until(gate.now().plus(60_000));
    makes().await.unwrap();
    ends().await.unwrap();
    gate.shut();
    makes().await.unwrap_err();
    ends().await.unwrap_err();
    maps.get("m").await.unwrap();
    assert_eq!(*sent.lock().unwrap(), ["get", "post", "delete", "get"]);
}
