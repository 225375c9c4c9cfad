//! Replays `requests.txt`, and compares the responses with those recorded from release 0.2.0.
//!
//! To record again, start that release with `tidewater dev --fleet fleet.toml --data-dir EMPTY_FOLDER`, and run this
//! test with `RECORD_API=127.0.0.1:7700`.

mod requests;
mod responses;

use std::time::Duration;

use api::Settings;
use engine::commands::Command;
use serde_json::Value;

use crate::api_core::http::{Served, serve};
use crate::api_core::{Core, info, node};

const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/api_compatibility/responses-0.2.0.txt");

/// The name of each client in the recording, and its `User-Agent`.
const CLIENTS: [(&str, &str); 3] =
    [("curl", "curl/8.5.0"), ("cli-0.1.0", "tidewater/0.1.0"), ("kubectl", "kubectl/v1.34.3")];

/// Intended changes since 0.2.0, other than added fields: a text of the recording, and its replacement.
const INTENDED_CHANGES: &[(&str, &str)] = &[(
    "even empty (east: too small: group workers needs 1 member; even empty, it fits only 0)",
    "even empty (each member of group workers needs 999 cores, but the largest suitable node has 64)",
)];

/// Writes each request, followed by a line for each distinct response.
async fn record(server: &Served) {
    let mut by_client = vec![];
    for (client, user_agent) in CLIENTS {
        by_client.push((client, requests::send_all(server, user_agent).await));
    }
    let mut text = String::new();
    for (index, request) in requests::all().enumerate() {
        text += &format!("{request}\n");
        for same in by_client.chunk_by(|a, b| a.1[index] == b.1[index]) {
            let clients: Vec<_> = same.iter().map(|(client, _)| *client).collect();
            text += &format!("  {}: {}\n", clients.join(" "), same[0].1[index]);
        }
    }
    std::fs::write(RECORDING, text).unwrap();
}

fn expected_responses(client: &str) -> Vec<Value> {
    let mut text = std::fs::read_to_string(RECORDING).unwrap();
    assert!(text.lines().filter(|line| !line.starts_with(' ')).eq(requests::all()), "the table changed: record again");
    for (before, after) in INTENDED_CHANGES {
        assert!(text.contains(before), "{before:?} is not in the recording");
        text = text.replace(before, after);
    }
    text.lines()
        .filter_map(|line| line.strip_prefix("  ")?.split_once(": "))
        .filter(|(clients, _)| clients.contains(client))
        .map(|(_, response)| serde_json::from_str(response).unwrap())
        .collect()
}

#[tokio::test]
async fn responses_match_release_0_2_0() {
    if let Ok(address) = std::env::var("RECORD_API") {
        let task = tokio::spawn(async { Ok(()) });
        record(&Served { address: address.parse().unwrap(), stop: Default::default(), task }).await;
    }
    let core = Core::start();
    core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    core.join(info("east", "eu", &["H100"]), vec![node("gpu-1", Some("H100"), 8)]).await;
    // No timer may fire, however slow the machine is.
    let never = Duration::from_secs(3600);
    let server = serve(&core, Settings { timeout: never, heartbeat: never, ..Settings::default() }).await;
    let mut failures = vec![];
    for (client, user_agent) in CLIENTS {
        let expected = expected_responses(client);
        let actual = requests::send_all(&server, user_agent).await;
        assert_eq!(expected.len(), actual.len());
        for (request, (expected, actual)) in requests::all().zip(expected.iter().zip(&actual)) {
            let differences = responses::differences("", expected, actual);
            failures.extend(differences.iter().map(|difference| format!("{client}: {request}: {difference}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
