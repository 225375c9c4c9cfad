//! Journals of every released format can be opened, and all of their content is recovered.
//!
//! For each format, `stored/` has the content of the tables and the resulting state of an agent at
//! that time. A build that writes a new format adds its files with
//! `cargo test -p agent --test stored -- --ignored`.
#![allow(clippy::unwrap_used)]

use std::fmt::Write;
use std::path::{Path, PathBuf};

use agent::cluster::{Agent, AgentConfig, DeclaredNode, Input, Journal, Output};
use protocol::control::*;
use protocol::errors::FailureClass;
use protocol::ids::*;
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::workload::{Framework, WorkloadSpec};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableHandle};
use serde_json::{Value, json};

const META: TableDefinition<'_, &str, u128> = TableDefinition::new("meta");
const RECORDS: [TableDefinition<'_, &[u8; 20], &[u8]>; 2] =
    [TableDefinition::new("launched"), TableDefinition::new("progress")];
const FORMATS: [u128; 2] = [13, 14];
const REPLICA: ReplicaId = ReplicaId(1);
const UNIX: UnixMs = UnixMs(1_700_000_000_000);

fn place(format: u128, kind: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/stored/format-{format}.{kind}"))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len() / 2).map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap()).collect()
}

/// Returns the format of a journal and the content of its tables, one record per line.
fn tables(file: &Path) -> (u128, String) {
    let database = Database::open(file).unwrap();
    let read = database.begin_read().unwrap();
    let (mut text, mut format) = (String::new(), 0);
    for row in read.open_table(META).unwrap().iter().unwrap() {
        let (key, value) = row.unwrap();
        writeln!(text, "meta\t{}\t{}", key.value(), value.value()).unwrap();
        if key.value() == "format" {
            format = value.value();
        }
    }
    for table in RECORDS {
        for row in read.open_table(table).unwrap().iter().unwrap() {
            let (key, value) = row.unwrap();
            writeln!(text, "{}\t{}\t{}", table.name(), hex(key.value()), hex(value.value())).unwrap();
        }
    }
    (format, text)
}

/// Creates a journal with these tables.
fn restore(text: &str, file: &Path) {
    let database = Database::create(file).unwrap();
    let write = database.begin_write().unwrap();
    for line in text.lines() {
        let [table, key, value]: [&str; 3] = line.split('\t').collect::<Vec<_>>().try_into().unwrap();
        match RECORDS.iter().find(|records| records.name() == table) {
            Some(records) => {
                let key: [u8; 20] = bytes(key).try_into().unwrap();
                write.open_table(*records).unwrap().insert(&key, bytes(value).as_slice()).unwrap();
            }
            None => drop(write.open_table(META).unwrap().insert(key, value.parse::<u128>().unwrap()).unwrap()),
        }
    }
    write.commit().unwrap();
}

fn attempt(workload: u128) -> AttemptId {
    AttemptId { workload: Uid(workload << 64), number: AttemptNumber(1) }
}

fn journal(file: &Path) -> Journal {
    Journal::open_file(file, Incarnation(7 << 64)).unwrap()
}

/// Opens an agent that recovers these attempts.
fn open(file: &Path, found: &[(u128, AttemptState)]) -> Agent {
    let cluster = ClusterInfo {
        name: "here".parse().unwrap(),
        region: "eu".parse().unwrap(),
        frameworks: vec![Framework::Batch],
        fences: true,
        secrets: true,
        manifests: vec![],
        prices: vec![],
        separates_jobs: false,
        autoscaling: None,
        named_only: Default::default(),
        features: Default::default(),
        kinds: Default::default(),
    };
    let nodes = ["a", "b"].map(|name| DeclaredNode {
        name: name.parse().unwrap(),
        sku: Some(Sku::parse("H100").unwrap()),
        devices: 8,
        cpu_milli: 64_000,
        memory_mib: 512_000,
        zone: None,
        domains: vec![],
    });
    let found = found.iter().map(|(workload, state)| (attempt(*workload), state.clone())).collect();
    Agent::open(journal(file), AgentConfig::new(cluster, nodes.into()), found, MonotonicMs(0), UNIX).unwrap().0
}

/// The attempts that the runtime recovers after the journal was written.
const FOUND: [(u128, AttemptState); 2] = [(1, AttemptState::Running), (3, AttemptState::Running)];

/// Returns the state that an agent knows from its journal.
fn shown(agent: &Agent) -> Value {
    let attempts = agent.attempts().map(|report| {
        let members = agent.assignment(report.attempt).map(|assignment| &assignment.members);
        json!({ "report": report, "members": members })
    });
    json!({
        "incarnation": agent.incarnation().0.to_string(),
        "lastCommand": agent.last_command(),
        "epoch": agent.term(),
        "attempts": attempts.collect::<Vec<_>>(),
        "capacity": agent.table().columns(),
    })
}

/// Returns true if `now` contains all of `before`. Later versions may add fields.
fn has(now: &Value, before: &Value) -> bool {
    match (now, before) {
        (Value::Object(now), Value::Object(before)) => {
            before.iter().all(|(key, value)| now.get(key).is_some_and(|now| has(now, value)))
        }
        (Value::Array(now), Value::Array(before)) => {
            now.len() == before.len() && now.iter().zip(before).all(|(now, before)| has(now, before))
        }
        _ => now == before,
    }
}

#[test]
fn every_format_opens_with_contents_intact() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("agent.redb");
        restore(&std::fs::read_to_string(place(format, "tables")).unwrap(), &file);
        let before: Value = serde_json::from_str(&std::fs::read_to_string(place(format, "json")).unwrap()).unwrap();
        let now = shown(&open(&file, &FOUND));
        assert!(has(&now, &before), "format {format} held {before:#}\nand now {now:#}");
        // By now it has the current format.
        assert_eq!(journal(&file).incarnation(), Incarnation(7 << 64));
    }
}

#[test]
fn newer_journal_error_names_required_version() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("agent.redb");
    restore(&format!("meta\tformat\t{}\nmeta\tincarnation\t7\nmeta\trelease\t{}\n", 1_000, 3 << 16), &file);
    let said = Journal::open_file(&file, Incarnation(7)).unwrap_err().to_string();
    assert!(said.ends_with("this data needs version 0.3.0 or later"), "{said}");
}

#[test]
fn stored_schema_is_backward_compatible() {
    let mut schema = record::Schema::default();
    agent::cluster::describe(&mut schema);
    agent::runtime::describe(&mut schema);
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("stored-schema.txt");
    schema.hold_to(&file).unwrap_or_else(|sentence| panic!("{sentence}"));
}

fn order(workload: u128, nodes: &[(&str, u32)]) -> LaunchOrder {
    let nodes = nodes.iter().map(|(name, members)| NodeShare { node: name.parse().unwrap(), members: *members });
    LaunchOrder {
        attempt: attempt(workload),
        key: WorkloadKey { namespace: "default".parse().unwrap(), name: format!("w{workload}").parse().unwrap() },
        spec: WorkloadSpec::default(),
        placement: vec![GroupPlacement {
            group: "workers".parse().unwrap(),
            each: Resources { cpu_milli: 1_000, memory_mib: 1_000, gpu_milli: 1_000 },
            sku: Some(Sku::parse("H100").unwrap()),
            nodes: nodes.collect(),
        }],
        task: None,
        progress: None,
    }
}

/// Attempts that run, were grown and shrunk, failed, and are being stopped.
#[test]
#[ignore = "writes the tables of today's format"]
fn write_current_format_fixture() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("agent.redb");
    let mut agent = open(&file, &[]);
    let mut step = |now: u64, input| agent.step(MonotonicMs(now), UNIX, input).unwrap();
    let from = |message| Input::FromCoordinator { replica: REPLICA, message };
    let asked = step(1, Input::Connected { replica: REPLICA }).into_iter().find_map(|output| match output {
        Output::Send { message: AgentMessage::LeaseRequest { nonce }, .. } => Some(nonce),
        _ => None,
    });
    step(2, from(CoordinatorMessage::Lease { nonce: asked.unwrap(), term: Term(3), ttl_ms: 60_000, attempts: vec![] }));
    let launch = |workload, nodes: &[(&str, u32)]| Order::Launch(Box::new(order(workload, nodes)));
    let resize = |nodes: &[(&str, u32)]| {
        let placement = order(1, nodes).placement;
        Order::Resize(Box::new(ResizeOrder { attempt: attempt(1), placement, grace_ms: 1_000, manifest: None }))
    };
    let stop =
        |workload| Order::Stop(StopOrder { attempt: attempt(workload), cause: StopCause::Cancelled, grace_ms: 1_000 });
    let orders = [
        launch(1, &[("a", 1)]),
        launch(2, &[("a", 1)]),
        launch(3, &[("b", 2)]),
        resize(&[("a", 1), ("b", 2)]),
        resize(&[("a", 1), ("b", 1)]),
        stop(3),
        stop(4),
    ];
    for (number, order) in (1..).zip(orders) {
        step(10 * number, from(CoordinatorMessage::Command { number: CommandNumber(number), term: Term(3), order }));
        if number == 3 {
            let (message, exit_code) = ("it ended with -9".into(), Some(-9));
            let failed = AttemptState::Failed { class: FailureClass::User, message, exit_code };
            for (workload, state) in [(1, AttemptState::Running), (2, failed), (3, AttemptState::Running)] {
                step(10 * number + 1, Input::Runtime { attempt: attempt(workload), state });
            }
        }
    }
    drop(agent);
    let (format, tables) = tables(&file);
    std::fs::write(place(format, "tables"), tables).unwrap();
    std::fs::write(place(format, "json"), format!("{:#}\n", shown(&open(&file, &FOUND)))).unwrap();
}
