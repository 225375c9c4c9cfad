//! A real Prometheus on loopback.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::repository;
use crate::api::{Api, text};
use crate::environment::{MARK, TIMEOUT, TestEnvironment, wait_for};
use crate::federation::free_port;
use crate::program::Program;

pub struct Prometheus {
    pub api: Api,
    _server: Program,
}

impl Prometheus {
    /// Starts it with the shipped alerts. Like many real ones, it attaches a label `cluster` of its own.
    pub fn start(test_env: &TestEnvironment, coordinators: &[String], agents: &[String]) -> Result<Self> {
        let job = |name: &str, urls: &[String]| {
            let targets: Vec<_> = urls.iter().map(|url| url.trim_start_matches("http://")).collect();
            json!({"job_name": name, "static_configs": [{"targets": targets, "labels": {"cluster": "hub"}}]})
        };
        let config = json!({
            "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
            "rule_files": [repository("deploy/chart/files/alerts.yaml")],
            "scrape_configs": [job("tidewater", coordinators), job("tidewater-agent", agents)],
        });
        let address = format!("127.0.0.1:{}", free_port()?);
        let mut command = Command::new("prometheus");
        command.arg("--config.file").arg(test_env.write("prometheus.yaml", &config.to_string())?);
        command.arg("--storage.tsdb.path").arg(test_env.path("prometheus"));
        command.args(["--web.listen-address", &address]).env(MARK, test_env.mark());
        let server = Program::start("prometheus", command, &test_env.path(""))?;
        Ok(Self { api: Api::new(vec![format!("http://{address}")])?, _server: server })
    }

    /// Waits until the series of a query meet a condition, and returns them.
    pub fn until(&self, query: &str, is_met: impl Fn(&[Value]) -> bool) -> Result<Vec<Value>> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let mut series = vec![];
        let found = wait_for(query, TIMEOUT, || {
            let response = self.api.get(&format!("/api/v1/query?query={encoded}"))?;
            series = response["data"]["result"].as_array().cloned().unwrap_or_default();
            if is_met(&series) {
                return Ok(Some(()));
            }
            std::thread::sleep(Duration::from_millis(200));
            Ok(None)
        });
        found.with_context(|| format!("the last result was {}", json!(series)))?;
        Ok(series)
    }

    /// Waits until a query has a single series, with this value.
    pub fn expect(&self, query: &str, expected: f64) -> Result<()> {
        let found = self.until(query, |series| matches!(series, [only] if (value(only) - expected).abs() < 1e-6));
        found.map(drop).with_context(|| format!("expected {expected}"))
    }

    /// Waits until a query has a value that is a number.
    pub fn data(&self, query: &str) -> Result<Vec<Value>> {
        self.until(query, |series| series.iter().any(|one| value(one).is_finite()))
    }
}

fn value(series: &Value) -> f64 {
    text(&series["value"][1]).parse().unwrap_or(f64::NAN)
}
