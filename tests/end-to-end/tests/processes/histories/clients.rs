//! Clients that send each request once, to a random replica, and record when and with what result.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use engine::lifecycle::Phase;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::pools::{PoolRequest, PoolResponse, SeenPool};
use super::workloads::{SeenWorkload, WorkloadRequest, WorkloadResponse};
use super::{POOLS, WORKLOADS};
use crate::api::{batch, text};
use crate::linearizability::Timed;

/// The names that all clients use.
const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// All operations with the time, by the name of their object.
#[derive(Debug, Default)]
pub struct History {
    pub workloads: BTreeMap<&'static str, Vec<Timed<(WorkloadRequest, WorkloadResponse)>>>,
    pub pools: BTreeMap<&'static str, Vec<Timed<(PoolRequest, PoolResponse)>>>,
    /// The UIDs of workloads that were certainly created.
    pub created: Vec<String>,
}

impl History {
    /// Adds the operations of another client.
    pub fn merge(&mut self, other: History) {
        other.workloads.into_iter().for_each(|(name, more)| self.workloads.entry(name).or_default().extend(more));
        other.pools.into_iter().for_each(|(name, more)| self.pools.entry(name).or_default().extend(more));
        self.created.extend(other.created);
    }
}

/// A client.
pub struct Client {
    urls: Vec<String>,
    http: reqwest::Client,
    runtime: Runtime,
    /// The time limit of a request.
    limit: Duration,
    pub random: ChaCha8Rng,
}

impl Client {
    /// Makes a client for coordinators at these addresses.
    pub fn new(urls: &[String], seed: u64) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let http = access::client::plain().build()?;
        let limit = Duration::from_secs(8);
        Ok(Self { urls: urls.to_vec(), http, runtime, limit, random: ChaCha8Rng::seed_from_u64(seed) })
    }

    fn url(&mut self, path: &str) -> String {
        let replica = self.random.random_range(0..self.urls.len());
        format!("{}{path}", self.urls[replica])
    }

    /// Sends a request to a random replica. Returns the status code and body of the response, or
    /// `None` without a complete response.
    pub fn send(&mut self, method: &str, path: &str, body: Option<&Value>) -> Option<(u16, Value)> {
        let url = self.url(path);
        let method = reqwest::Method::from_bytes(method.as_bytes()).ok()?;
        let request = self.http.request(method, url).timeout(self.limit);
        let request = match body {
            Some(body) => request.json(body),
            None => request,
        };
        let response = self.runtime.block_on(async {
            let response = request.send().await?;
            let code = response.status().as_u16();
            reqwest::Result::Ok((code, response.json().await?))
        });
        if response.is_err() {
            // The replica is being restarted.
            std::thread::sleep(Duration::from_millis(20));
        }
        response.ok()
    }

    /// Returns the complete lines of a streamed response that arrive within some time, or until one
    /// is about the object `last`.
    pub fn stream(&mut self, path: &str, within: Duration, last: &str) -> Vec<String> {
        let (url, last) = (self.url(path), format!("\"name\":\"{last}\""));
        let mut received = Vec::new();
        let lines = async {
            let Ok(mut response) = self.http.get(url).send().await else {
                return tokio::time::sleep(Duration::from_millis(20)).await;
            };
            // Replicas that restarted may no longer know the version, and say so with a status.
            if !response.status().is_success() {
                let status = response.text().await.unwrap_or_default();
                return received = format!("{{\"type\":\"ERROR\",\"object\":{status}}}\n").into_bytes();
            }
            while let Ok(Some(chunk)) = response.chunk().await {
                received.extend_from_slice(&chunk);
                if received.ends_with(b"\n") && String::from_utf8_lossy(&chunk).contains(&last) {
                    return;
                }
            }
        };
        // The timer must be made within the runtime.
        let _ = self.runtime.block_on(async { tokio::time::timeout(within, lines).await });
        let received = String::from_utf8_lossy(&received).into_owned();
        received.rsplit_once('\n').map_or("", |(whole, _)| whole).lines().map(str::to_owned).collect()
    }
}

/// A client that uses workloads and pools at random.
pub struct RandomUser<'a> {
    client: Client,
    /// The source of UIDs and of values for pools.
    numbers: &'a AtomicU64,
    /// The last version that it saw of each pool, and of each workload with its UID.
    pools: BTreeMap<&'static str, u64>,
    workloads: BTreeMap<&'static str, (u64, u64)>,
    only_reads: bool,
    history: History,
}

impl<'a> RandomUser<'a> {
    pub fn new(client: Client, numbers: &'a AtomicU64) -> Self {
        let (pools, workloads) = (BTreeMap::new(), BTreeMap::new());
        Self { client, numbers, pools, workloads, only_reads: false, history: History::default() }
    }

    /// Creates a client that only reads. It soon repeats a request that gets no response, so that it
    /// always has a recent one.
    pub fn reader(client: Client, numbers: &'a AtomicU64) -> Self {
        let client = Client { limit: Duration::from_millis(100), ..client };
        Self { only_reads: true, ..Self::new(client, numbers) }
    }

    /// Works until it is stopped. Returns what it did.
    pub fn work(mut self, stop: &AtomicBool) -> History {
        while !stop.load(Ordering::Relaxed) {
            let name = NAMES[self.client.random.random_range(0..NAMES.len())];
            match self.client.random.random_range(0..if self.only_reads { 2 } else { 20 }) {
                0 => self.list_workloads(),
                1 => self.list_pools(),
                2..12 => self.use_workload(name),
                _ => self.use_pool(name),
            }
            std::thread::sleep(Duration::from_millis(self.client.random.random_range(0..25)));
        }
        self.history
    }

    fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn use_pool(&mut self, name: &'static str) {
        let known = self.pools.get(name).copied();
        let expected = known.filter(|_| self.client.random.random_bool(0.6));
        let request = match self.client.random.random_range(0..10) {
            0..4 => PoolRequest::Get,
            4 | 5 => PoolRequest::Create { value: self.number() },
            6..9 => PoolRequest::Replace { value: self.number(), expected },
            _ => PoolRequest::Delete { expected },
        };
        let (one, expected_version) =
            (format!("{POOLS}/{name}"), |version: Option<u64>| version.map(|v| v.to_string()));
        let object = |value: u64, expected: Option<u64>| {
            json!({
                "apiVersion": "tidewater.dev/v1",
                "kind": "ResourcePool",
                "metadata": {"name": name, "resourceVersion": expected_version(expected)},
                "spec": {"resources": {"gpu": {"limit": value}}},
            })
        };
        let called = Instant::now();
        let answer = match request {
            PoolRequest::Get => self.client.send("GET", &one, None),
            PoolRequest::Create { value } => self.client.send("POST", POOLS, Some(&object(value, None))),
            PoolRequest::Replace { value, expected } => self.client.send("PUT", &one, Some(&object(value, expected))),
            PoolRequest::Delete { expected } => {
                let options = json!({"preconditions": {"resourceVersion": expected_version(expected)}});
                self.client.send("DELETE", &one, Some(&options))
            }
        };
        let response = match &answer {
            Some((200 | 201, _)) if matches!(request, PoolRequest::Delete { .. }) => PoolResponse::Deleted,
            Some((200 | 201, object)) => seen_pool(object).map_or(PoolResponse::Unknown, PoolResponse::Found),
            Some((404, _)) => PoolResponse::NotFound,
            Some((409, _)) => PoolResponse::Conflict,
            _ => PoolResponse::Unknown,
        };
        self.add_pool(name, request, response, called);
    }

    fn add_pool(&mut self, name: &'static str, request: PoolRequest, response: PoolResponse, called: Instant) {
        if let PoolResponse::Found(seen) = response {
            self.pools.insert(name, seen.version);
        }
        let is_unknown = matches!(response, PoolResponse::Unknown);
        if !(is_unknown && matches!(request, PoolRequest::Get)) {
            let returned = Some(Instant::now()).filter(|_| !is_unknown);
            let operation = Timed { operation: (request, response), called, returned };
            self.history.pools.entry(name).or_default().push(operation);
        }
    }

    fn list_pools(&mut self) {
        let called = Instant::now();
        let Some((200, list)) = self.client.send("GET", POOLS, None) else { return };
        for name in NAMES {
            let found = item(&list, name).and_then(seen_pool);
            let response = found.map_or(PoolResponse::NotFound, PoolResponse::Found);
            self.add_pool(name, PoolRequest::Get, response, called);
        }
    }

    fn use_workload(&mut self, name: &'static str) {
        let known = self.workloads.get(name).copied();
        let random = &mut self.client.random;
        let request = match random.random_range(0..12) {
            0..4 => WorkloadRequest::Get,
            // A submission is repeated, as by a client that got no response.
            4 if known.is_some() => WorkloadRequest::Submit { uid: known.map_or(0, |(uid, _)| uid) },
            4..8 => WorkloadRequest::Submit { uid: self.number() },
            8 => WorkloadRequest::Cancel,
            _ => {
                let uid = known.map(|(uid, _)| uid).filter(|_| random.random_bool(0.4));
                let version = known.map(|(_, version)| version).filter(|_| random.random_bool(0.3));
                WorkloadRequest::Delete { uid, version }
            }
        };
        let one = format!("{WORKLOADS}/{name}");
        let called = Instant::now();
        let answer = match request {
            WorkloadRequest::Get => self.client.send("GET", &one, None),
            WorkloadRequest::Submit { uid } => self.client.send("POST", WORKLOADS, Some(&workload(name, uid))),
            WorkloadRequest::Cancel => self.client.send("POST", &format!("{one}/cancel"), Some(&json!({}))),
            WorkloadRequest::Delete { uid, version } => {
                let (uid, version) = (uid.map(uid_text), version.map(|version| version.to_string()));
                let options = json!({"preconditions": {"uid": uid, "resourceVersion": version}});
                self.client.send("DELETE", &one, Some(&options))
            }
        };
        let shown = answer.as_ref().and_then(|(code, object)| seen_workload(object).filter(|_| *code < 300));
        let response = match (request, &answer) {
            (WorkloadRequest::Get, Some((200, _))) => shown.map_or(WorkloadResponse::Unknown, WorkloadResponse::Found),
            (WorkloadRequest::Submit { uid }, Some((201, _))) => {
                self.history.created.push(uid_text(uid));
                WorkloadResponse::Created
            }
            (_, Some((200, _))) => WorkloadResponse::Done,
            (_, Some((404, _))) => WorkloadResponse::NotFound,
            (_, Some((409, _))) => WorkloadResponse::Conflict,
            _ => WorkloadResponse::Unknown,
        };
        self.add_workload(name, request, response, called);
        if let Some(shown) = shown.filter(|_| !matches!(request, WorkloadRequest::Get)) {
            self.add_workload(name, WorkloadRequest::Get, WorkloadResponse::Found(shown), called);
        }
    }

    fn add_workload(
        &mut self,
        name: &'static str,
        request: WorkloadRequest,
        response: WorkloadResponse,
        called: Instant,
    ) {
        if let WorkloadResponse::Found(seen) = response {
            self.workloads.insert(name, (seen.uid, seen.version));
        }
        let is_unknown = matches!(response, WorkloadResponse::Unknown);
        if !(is_unknown && matches!(request, WorkloadRequest::Get)) {
            let returned = Some(Instant::now()).filter(|_| !is_unknown);
            let operation = Timed { operation: (request, response), called, returned };
            self.history.workloads.entry(name).or_default().push(operation);
        }
    }

    fn list_workloads(&mut self) {
        let called = Instant::now();
        let Some((200, list)) = self.client.send("GET", WORKLOADS, None) else { return };
        for name in NAMES {
            let found = item(&list, name).and_then(seen_workload);
            let response = found.map_or(WorkloadResponse::NotFound, WorkloadResponse::Found);
            self.add_workload(name, WorkloadRequest::Get, response, called);
        }
    }
}

/// Makes a workload. Every fourth one runs, for a moment, and the others stay in the queue.
pub fn workload(name: &str, uid: u64) -> Value {
    let mut workload = batch(name, &["true"], 1, &[]);
    workload["metadata"]["uid"] = json!(uid_text(uid));
    if !uid.is_multiple_of(4) {
        workload["spec"]["dependsOn"] = json!([{"workload": "never"}]);
    }
    workload
}

fn uid_text(uid: u64) -> String {
    format!("00000000-0000-4000-8000-{uid:012x}")
}

fn item<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    list["items"].as_array()?.iter().find(|item| item["metadata"]["name"] == name)
}

fn version(object: &Value) -> Option<u64> {
    text(&object["metadata"]["resourceVersion"]).parse().ok()
}

fn seen_pool(object: &Value) -> Option<SeenPool> {
    let value = text(&object["spec"]["resources"]["gpu"]["limit"]).parse().ok()?;
    Some(SeenPool { value, version: version(object)? })
}

fn seen_workload(object: &Value) -> Option<SeenWorkload> {
    let uid = text(&object["metadata"]["uid"]);
    let uid = u64::from_str_radix(uid.rsplit('-').next()?, 16).ok()?;
    let phase: Phase = serde_json::from_value(object["status"]["phase"].clone()).ok()?;
    Some(SeenWorkload { uid, version: version(object)?, phase })
}
