//! Log stores of every released format can be opened, and their content is complete.
//!
//! For each format, `stored/` has the content of its tables, and the workloads, clusters and pools
//! that were read from it at that time. The build that introduces a format adds its files:
//! `cargo test -p coordinator --test stored -- --ignored`.
#![allow(clippy::unwrap_used)]

use std::fmt::Write;
use std::path::{Path, PathBuf};

use coordinator::raft::store::FORMAT;
use coordinator::raft::{Driver, DriverConfig, ElectionTimeout, Store};
use coordinator::replica::{Input, Now, Output, Replica, RequestId, Settings};
use engine::State;
use engine::commands::{Binding, Command, Cordoning, Expect};
use engine::reasons::Decision;
use protocol::codec::{decode_record, encode_record};
use protocol::control::{AttemptReport, AttemptState, ClusterInfo, GroupPlacement, NodeShare, Price};
use protocol::ids::*;
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::workload::Framework;
use record::Schema;
use record::positional::Positional;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use serde_json::{Value, json};

const ME: ReplicaId = ReplicaId(1);
const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
const NAMED: [TableDefinition<'_, &str, &[u8]>; 2] = [TableDefinition::new("state"), TableDefinition::new("snapshot")];
/// By place and number; since format 18.
const CHUNKS: TableDefinition<'_, (u64, u32), &[u8]> = TableDefinition::new("chunks");
const FORMATS: [u32; 4] = [16, 17, 18, 19];

fn place(format: u32, kind: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/stored/format-{format}.{kind}"))
}

fn now(ms: u64) -> Now {
    Now { mono: MonotonicMs(ms), unix: UnixMs(1_700_000_000_000 + ms) }
}

/// Opens a replica without peers, which leads.
fn open(dir: &Path) -> Replica {
    let config = DriverConfig { election_timeout: ElectionTimeout::Fixed(12), ..DriverConfig::new(ME, vec![ME]) };
    let driver = Driver::open(config, Store::open_dir(dir, ME).unwrap()).unwrap();
    let settings = Settings { snapshot_every: 12, keep_entries: 3, wal_bytes: 16 * 1024, ..Settings::new(ME, 1) };
    let mut replica = Replica::open(settings, driver).unwrap();
    for tick in 1..60 {
        replica.handle(now(tick), Input::Tick).unwrap();
        replica.flush(now(tick)).unwrap();
    }
    assert!(replica.leading_term().is_some(), "it leads");
    replica
}

/// Returns the readable content of a state. Later versions may add fields.
fn shown(state: &State) -> Value {
    let pools: Vec<_> =
        state.pools.all().into_iter().map(|(name, spec)| json!({ "name": name, "spec": spec })).collect();
    json!({
        "workloads": state.workloads().collect::<Vec<_>>(),
        "clusters": state.clusters.values().collect::<Vec<_>>(),
        "pools": pools,
    })
}

/// Returns true if `now` contains all of `before`.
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

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len() / 2).map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap()).collect()
}

/// Returns the content of a store's tables, one record per line, and that of its write-ahead log.
fn tables(file: &Path) -> String {
    let database = Database::open(file).unwrap();
    let read = database.begin_read().unwrap();
    let mut text = String::new();
    for row in read.open_table(LOG).unwrap().iter().unwrap() {
        let (key, value) = row.unwrap();
        writeln!(text, "log\t{}\t{}", key.value(), hex(value.value())).unwrap();
    }
    for row in read.open_table(CHUNKS).unwrap().iter().unwrap() {
        let (key, value) = row.unwrap();
        let (place, number) = key.value();
        writeln!(text, "chunks\t{place}/{number}\t{}", hex(value.value())).unwrap();
    }
    for table in NAMED {
        for row in read.open_table(table).unwrap().iter().unwrap() {
            let (key, value) = row.unwrap();
            writeln!(text, "{}\t{}\t{}", redb::TableHandle::name(&table), key.value(), hex(value.value())).unwrap();
        }
    }
    writeln!(text, "wal\t\t{}", hex(&std::fs::read(file.with_extension("wal")).unwrap())).unwrap();
    text
}

/// Creates a store with these tables.
fn restore(text: &str, file: &Path) {
    let database = Database::create(file).unwrap();
    let write = database.begin_write().unwrap();
    write.open_table(LOG).unwrap();
    for line in text.lines() {
        let [table, key, value]: [&str; 3] = line.split('\t').collect::<Vec<_>>().try_into().unwrap();
        let value = bytes(value);
        if table == "wal" {
            std::fs::write(file.with_extension("wal"), value).unwrap();
            continue;
        }
        if table == "chunks" {
            let (place, number) = key.split_once('/').unwrap();
            let key: (u64, u32) = (place.parse().unwrap(), number.parse().unwrap());
            write.open_table(CHUNKS).unwrap().insert(key, value.as_slice()).unwrap();
            continue;
        }
        match NAMED.iter().find(|named| redb::TableHandle::name(*named) == table) {
            Some(named) => drop(write.open_table(*named).unwrap().insert(key, value.as_slice()).unwrap()),
            None => drop(write.open_table(LOG).unwrap().insert(key.parse::<u64>().unwrap(), value.as_slice()).unwrap()),
        }
    }
    for table in NAMED {
        write.open_table(table).unwrap();
    }
    write.commit().unwrap();
}

#[test]
fn every_format_opens_with_contents_intact() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        restore(&std::fs::read_to_string(place(format, "tables")).unwrap(), &dir.path().join("raft.redb"));
        let before: Value = serde_json::from_str(&std::fs::read_to_string(place(format, "json")).unwrap()).unwrap();
        // The second time, it has the current format.
        for _ in 0..2 {
            let replica = open(dir.path());
            let now = shown(replica.state());
            assert!(has(&now, &before), "format {format} held {before:#}\nand now {now:#}");
        }
    }
}

#[test]
fn store_keeps_format_18_until_upgrade_finishes() {
    let (dir, level) = (tempfile::tempdir().unwrap(), Command::RaiseLevel { to: engine::Level(5) });
    let file = dir.path().join("raft.redb");
    restore(&std::fs::read_to_string(place(18, "tables")).unwrap(), &file);
    let has_format = |format: u32| {
        tables(&file).lines().any(|line| line.starts_with("state\tformat") && line.ends_with(&format!("{format:08x}")))
    };
    drop(open(dir.path()));
    assert!(has_format(18));
    let mut replica = open(dir.path());
    for (number, command) in [(1, level), (2, submit("later", 9 << 70, batch(json!({}))))] {
        replica.handle(now(100), Input::Propose(RequestId(number), command)).unwrap();
        replica.flush(now(100)).unwrap();
    }
    drop(replica);
    assert!(has_format(19));
}

#[test]
fn stored_schema_is_backward_compatible() {
    let mut schema = Schema::default();
    coordinator::raft::store::describe(&mut schema);
    coordinator::replica::describe(&mut schema);
    coordinator::backup::describe(&mut schema);
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("stored-schema.txt");
    // Test builds also have the next release.
    let schema = schema.up_to(engine::Level::LATEST.0);
    schema.hold_to(&file).unwrap_or_else(|sentence| panic!("{sentence}"));
}

#[test]
fn wire_schema_is_backward_compatible() {
    let mut schema = Schema::default();
    schema.add::<coordinator::replica::PeerFrame>();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("wire-schema.txt");
    let schema = schema.up_to(engine::Level::LATEST.0);
    schema.hold_to(&file).unwrap_or_else(|sentence| panic!("{sentence}"));
}

/// Checks one of each command of version 0.1.0, as it was stored in the log.
#[test]
fn first_format_commands_all_decode() {
    let layout = include_str!("../src/raft/store/format-16.txt").parse::<Schema>().unwrap();
    let layout = Positional::new(&layout).unwrap();
    for line in include_str!("stored/format-16.commands").lines() {
        let (name, old) = line.split_once('\t').unwrap();
        let now = layout.renew("Command", &bytes(old)).unwrap_or_else(|cause| panic!("{name}: {cause}"));
        let command: Command = decode_record(&now).unwrap_or_else(|cause| panic!("{name}: {cause}"));
        // Two have other names today.
        let name = match name {
            "OpenEpoch" => "BeginTerm",
            "RaisePool" => "GrantCredit",
            same => same,
        };
        assert!(format!("{command:?}").starts_with(name), "{name} became {command:?}");
        assert_eq!(encode_record(&command).unwrap(), now, "{name}");
    }
}

#[test]
#[ignore = "writes the tables of today's format"]
fn write_current_format_fixture() {
    let dir = tempfile::tempdir().unwrap();
    let mut replica = open(dir.path());
    let term = replica.leading_term().unwrap();
    for (number, command) in (1..).zip(commands(term)) {
        let now = now(1000 * number);
        let said = format!("{command:?}");
        replica.handle(now, Input::Propose(RequestId(number), command)).unwrap();
        let outputs = replica.flush(now).unwrap();
        let done = outputs.iter().any(|output| matches!(output, Output::Proposed(_, Ok(_))));
        assert!(done, "{said}: {outputs:?}");
        for output in outputs {
            if let Output::Encode(encoding) = output {
                replica.handle(now, Input::Encoded(encoding.run())).unwrap();
            }
        }
    }
    let shown = shown(replica.state());
    // The files are copied while the store is open, because closing it empties the write-ahead log.
    let copy = tempfile::tempdir().unwrap();
    for file in ["raft.redb", "raft.wal"] {
        std::fs::copy(dir.path().join(file), copy.path().join(file)).unwrap();
    }
    std::fs::write(place(FORMAT, "tables"), tables(&copy.path().join("raft.redb"))).unwrap();
    std::fs::write(place(FORMAT, "json"), format!("{shown:#}\n")).unwrap();
}

fn cluster() -> ClusterName {
    "eu-1".parse().unwrap()
}

fn submit(name: &str, uid: u128, spec: Value) -> Command {
    let key = WorkloadKey { namespace: "vision".parse().unwrap(), name: name.parse().unwrap() };
    Command::Submit {
        key,
        uid: Uid(uid),
        spec: serde_json::from_value::<protocol::workload::WorkloadSpec>(spec).unwrap().into(),
    }
}

fn batch(more: Value) -> Value {
    let group = json!({ "name": "ranks", "count": 2, "cpu": "4", "memory": "8Gi", "gpus": "1", "gpu": ["H100"] });
    let mut spec = json!({ "batch": { "command": ["train", "--epochs", "3"], "groups": [group] } });
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    spec
}

fn bind(term: Term, name: &str, uid: u128) -> Command {
    let nodes = vec![NodeShare { node: "n0".parse().unwrap(), members: 2 }];
    let placement = GroupPlacement {
        group: "ranks".parse().unwrap(),
        each: Resources { cpu_milli: 4000, memory_mib: 8192, gpu_milli: 1000 },
        sku: Some(Sku::from_driver("H100")),
        nodes,
    };
    Command::Bind(Box::new(Binding {
        key: WorkloadKey { namespace: "vision".parse().unwrap(), name: name.parse().unwrap() },
        uid: Uid(uid),
        attempt: AttemptNumber(1),
        term,
        cluster: cluster(),
        placement: vec![placement],
        decision: Decision {
            candidates: vec![],
            sequence: 9,
            age_ms: 20,
            engine: "0.1.0".into(),
            bypassed: vec![],
            despite: None,
            omitted: None,
            turn: None,
        }
        .into(),
    }))
}

fn report(uid: u128, revision: u64, state: AttemptState) -> Command {
    let attempt = AttemptId { workload: Uid(uid), number: AttemptNumber(1) };
    let report = AttemptReport {
        attempt,
        revision,
        state,
        resized: None,
        landed: vec![],
        at: UnixMs(1_700_000_005_000),
        progress: None,
        object: None,
        additions: Default::default(),
    };
    Command::Report { cluster: cluster(), report }
}

/// Returns commands of all kinds. The effect of the last ones is only in the log, the rest is in a
/// snapshot.
fn commands(term: Term) -> Vec<Command> {
    let info = ClusterInfo {
        name: cluster(),
        region: "eu-west".parse().unwrap(),
        frameworks: vec![Framework::Batch, Framework::Ray],
        fences: true,
        secrets: false,
        manifests: vec![],
        prices: vec![Price { sku: Sku::from_driver("H100"), milli_per_gpu_hour: 2500 }],
        separates_jobs: false,
        autoscaling: None,
        named_only: Default::default(),
        features: Default::default(),
        kinds: Default::default(),
    };
    let pool =
        json!({ "resources": { "gpu/H100": { "reservation": 8, "limit": 16 } }, "access": { "submit": ["vision"] } });
    let data = json!({ "uri": "s3://corpus/v7", "size": "2Ti", "clusters": ["eu-1"] });
    let ray = json!({
        "ray": {
            "entrypoint": "python train.py",
            "head": { "cpu": 1, "memory": "2Gi" },
            "workers": [{ "name": "workers", "min": 2, "max": 6, "cpu": 1, "memory": "2Gi", "gpus": 1 }],
        },
        "retries": { "limit": 1, "backoff": "5s" },
    });
    vec![
        Command::SetPool {
            name: "research".parse().unwrap(),
            spec: Box::new(serde_json::from_value(pool).unwrap()),
            expect: Expect::Absent,
        },
        Command::SetData {
            name: "corpus".parse().unwrap(),
            spec: Box::new(serde_json::from_value(data).unwrap()),
            expect: Expect::Any,
        },
        Command::Join { info, incarnation: Incarnation(7 << 64), last_command: CommandNumber(0), attempts: vec![] },
        submit("done", 1 << 70, batch(json!({ "pool": "research", "env": { "A": "1" } }))),
        submit("runs", 2 << 70, batch(json!({ "priority": 3 }))),
        submit("failed", 3 << 70, batch(json!({ "retries": { "limit": 0 } }))),
        bind(term, "done", 1 << 70),
        report(1 << 70, 1, AttemptState::Running),
        report(1 << 70, 2, AttemptState::Succeeded),
        bind(term, "failed", 3 << 70),
        report(3 << 70, 1, AttemptState::Running),
        submit("elastic", 4 << 70, ray),
        submit("after", 5 << 70, batch(json!({ "dependsOn": [{ "workload": "runs" }] }))),
        submit("gone", 6 << 70, batch(json!({}))),
        Command::Cancel { key: WorkloadKey { namespace: "vision".parse().unwrap(), name: "gone".parse().unwrap() } },
        bind(term, "runs", 2 << 70),
        report(2 << 70, 1, AttemptState::Running),
        Command::Cordon { cluster: cluster(), to: Cordoning::Cordon { reason: Some("a new switch".into()) } },
    ]
}
