//! An HTTP client for tests. It sends a request to any coordinator, and repeats it until one
//! responds.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use serde_json::{Value, json};

use super::environment::{POLL_INTERVAL, TIMEOUT, wait_for};

const WORKLOADS: &str = "/apis/tidewater.dev/v1/namespaces/default/workloads";

/// A client for several coordinators.
pub struct Api {
    urls: Vec<String>,
    /// The coordinator that responded last. It is tried first, because a paused one costs the whole
    /// timeout of a request.
    answered: std::cell::Cell<usize>,
    client: reqwest::Client,
    runtime: tokio::runtime::Runtime,
}

impl Api {
    /// Makes a client for coordinators at these addresses.
    pub fn new(urls: Vec<String>) -> anyhow::Result<Self> {
        // Its thread notices between requests that the server has closed an idle connection.
        let runtime = crate::planes::runtime()?;
        let client = access::client::plain().timeout(Duration::from_secs(10)).build()?;
        Ok(Self { urls, answered: 0.into(), client, runtime })
    }

    /// Returns a client that sends a token with each request.
    pub fn with_token(self, token: &str) -> anyhow::Result<Self> {
        let headers = [(reqwest::header::AUTHORIZATION, format!("Bearer {token}").parse()?)].into_iter().collect();
        let client = access::client::plain().timeout(Duration::from_secs(10)).default_headers(headers).build()?;
        Ok(Self { client, ..self })
    }

    /// Returns the coordinators' addresses.
    pub fn places(&self) -> &[String] {
        &self.urls
    }

    fn one(&self, url: &str, path: &str, body: Option<&Value>) -> anyhow::Result<(u16, String)> {
        self.runtime.block_on(async {
            let url = format!("{url}{path}");
            let request = match body {
                Some(body) => self.client.post(url).json(body),
                None => self.client.get(url),
            };
            let answer = request.send().await?;
            Ok((answer.status().as_u16(), answer.text().await?))
        })
    }

    /// Returns the first response of any coordinator with a status below 500.
    fn ask(&self, path: &str, body: Option<&Value>, within: Duration) -> anyhow::Result<Value> {
        let began = Instant::now();
        let mut last = String::new();
        loop {
            for _ in 0..self.urls.len() {
                let place = self.answered.get();
                match self.one(&self.urls[place], path, body) {
                    Ok((200..=299, text)) => return serde_json::from_str(&text).with_context(|| text.clone()),
                    Ok((code, text)) if code < 500 => bail!("{path}: {code}: {text}"),
                    Ok((code, text)) => last = format!("{code}: {text}"),
                    Err(error) => last = format!("{error:#}"),
                }
                self.answered.set((place + 1) % self.urls.len());
            }
            if began.elapsed() > within {
                bail!("{path}: no answer within {} s; the last: {last}", within.as_secs());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the text that the first coordinator has at a path.
    pub fn text(&self, path: &str) -> anyhow::Result<String> {
        Ok(self.one(&self.urls[0], path, None)?.1)
    }

    /// Sends a GET request.
    pub fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.ask(path, None, TIMEOUT)
    }

    /// Sends a POST request, again if necessary, until it succeeds.
    pub fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.ask(path, Some(body), TIMEOUT)
    }

    /// Submits a workload, again if necessary, until it is acknowledged. Its UID makes that safe.
    pub fn submit(&self, workload: &Value) -> anyhow::Result<()> {
        self.ask(WORKLOADS, Some(workload), TIMEOUT).map(drop)
    }

    /// Cancels a workload.
    pub fn cancel(&self, name: &str) -> anyhow::Result<()> {
        self.ask(&format!("{WORKLOADS}/{name}/cancel"), Some(&json!({})), TIMEOUT).map(drop)
    }

    /// Returns a workload.
    pub fn workload(&self, name: &str) -> anyhow::Result<Value> {
        self.get(&format!("{WORKLOADS}/{name}"))
    }

    /// Returns all workloads by name.
    pub fn workloads(&self) -> anyhow::Result<BTreeMap<String, Value>> {
        let list = self.get(WORKLOADS)?;
        let items = list["items"].as_array().cloned().unwrap_or_default();
        Ok(items.into_iter().map(|w| (text(&w["metadata"]["name"]), w)).collect())
    }

    /// Waits until a workload is in one of these phases.
    pub fn until(&self, name: &str, phases: &[&str], within: Duration) -> anyhow::Result<Value> {
        let mut last = Value::Null;
        let found = wait_for(&format!("{name} as {phases:?}"), within, || {
            last = self.workload(name)?;
            Ok(phases.contains(&phase(&last).as_str()).then(|| last.clone()))
        });
        found.with_context(|| last["status"].to_string())
    }

    /// Follows a workload's log. Returns the status code, and the content until the log ends or
    /// breaks off.
    pub fn growing_log(&self, namespace: &str, name: &str) -> anyhow::Result<(u16, String)> {
        self.one(&self.urls[self.answered.get()], &format!("/logs/{namespace}/{name}?follow=true"), None)
    }

    /// Returns a cluster's phase, or an empty text if the cluster is unknown.
    pub fn cluster_phase(&self, name: &str) -> anyhow::Result<String> {
        let list = self.get("/apis/tidewater.dev/v1/clusters")?;
        let items = list["items"].as_array().cloned().unwrap_or_default();
        let found = items.iter().find(|c| c["metadata"]["name"] == name);
        Ok(found.map(|c| text(&c["status"]["phase"])).unwrap_or_default())
    }

    /// Returns whether the coordinator with this index is ready, and its response.
    pub fn readiness(&self, place: usize) -> (bool, String) {
        match self.one(&self.urls[place], "/readyz", None) {
            Ok((code, text)) => (code == 200, text),
            Err(error) => (false, format!("{error:#}")),
        }
    }

    /// Returns the leader's number according to any replica that knows it.
    pub fn leader(&self) -> anyhow::Result<u64> {
        wait_for("a leader", TIMEOUT, || {
            for place in 0..self.urls.len() {
                let (ready, text) = self.readiness(place);
                let named = text.split("leader: replica ").nth(1).and_then(|rest| rest.split(' ').next()?.parse().ok());
                if let (true, Some(leader)) = (ready, named) {
                    return Ok(Some(leader));
                }
            }
            Ok(None)
        })
    }
}

/// Returns a workload's phase.
pub fn phase(workload: &Value) -> String {
    text(&workload["status"]["phase"])
}

/// Returns the number of workloads in each phase.
pub fn phases(workloads: &BTreeMap<String, Value>) -> BTreeMap<String, u32> {
    let mut found = BTreeMap::new();
    workloads.values().for_each(|w| *found.entry(phase(w)).or_default() += 1);
    found
}

/// Returns the clusters of a workload's attempts, in order.
pub fn clusters_of(workload: &Value) -> Vec<String> {
    let attempts = workload["status"]["attempts"].as_array().cloned().unwrap_or_default();
    attempts.iter().map(|attempt| text(&attempt["cluster"])).collect()
}

/// Returns a JSON string without quotes.
pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns true for final phases.
pub fn is_terminal(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed" | "Cancelled")
}

/// Makes a batch workload whose members run this command.
pub fn batch(name: &str, command: &[&str], members: u32, env: &[(&str, String)]) -> Value {
    let env: BTreeMap<&str, &String> = env.iter().map(|(name, value)| (*name, value)).collect();
    json!({
        "apiVersion": "tidewater.dev/v1",
        "kind": "Workload",
        "metadata": {"name": name, "namespace": "default", "uid": uuid::Uuid::new_v4().to_string()},
        "spec": {
            "batch": {
                "command": command,
                "groups": [{"name": "ranks", "count": members, "cpu": 1, "memory": "64Mi"}],
            },
            "env": env,
        },
    })
}
