//! The rules of each feature level never change: a log that was written under them always leads to
//! the same states. Otherwise replicas of two releases would hold different states.
//!
//! `levels/N.log` has the commands of some histories, and `levels/N.txt` a hash of the state after
//! every tenth command. `cargo test -p engine --test all levels -- --ignored` writes the files of a
//! new level.

use std::path::{Path, PathBuf};

use engine::commands::{Cordoning, GONE_NODE_MS};
use engine::{Command, Level, State};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use protocol::codec::{decode_record, encode_record};
use protocol::ids::{CommandNumber, Incarnation, LogIndex, UnixMs};
use record::Record;

use crate::support::histories::History;
use crate::support::one_cluster::OneCluster;
use crate::support::operations::{draining, editing, lending, stretching};
use crate::support::{batch, cluster, group, info, key, uid};

const LEVELS: [Level; 8] = [Level(1), Level(2), Level(3), Level(4), Level(5), Level(6), Level(7), Level(8)];
/// The number of commands between two hashes.
const EVERY: usize = 10;

#[derive(Record)]
struct Logs {
    logs: Vec<Vec<(UnixMs, Command)>>,
}

protocol::stored! { Logs: 4 * 1024 * 1024 }

fn place(level: Level, kind: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/levels/{level}.{kind}"))
}

/// Returns a line with the hashes of the states for each log.
fn hashes(level: Level, logs: &Logs) -> String {
    let line = |log: &Vec<(UnixMs, Command)>| {
        let mut state = State::default();
        state.apply(LogIndex(0), &Command::RaiseLevel { to: level }, UnixMs(0));
        let mut hashes = vec![];
        for (number, (at, command)) in (1..).zip(log) {
            // Rejected commands count as well: they must always be rejected.
            state.apply(LogIndex(number as u64), command, *at);
            if number % EVERY == 0 || number == log.len() {
                hashes.push(format!("{:08x}", hash(&encode_record(&state).unwrap())));
            }
        }
        hashes.join(" ") + "\n"
    };
    logs.logs.iter().map(line).collect()
}

/// Returns an FNV-1a hash. It is only used here.
fn hash(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

#[test]
fn log_replay_is_stable_at_every_level() {
    for level in LEVELS {
        let logs: Logs = decode_record(&std::fs::read(place(level, "log")).unwrap()).unwrap();
        assert!(logs.logs.iter().map(Vec::len).sum::<usize>() > 200);
        let before = std::fs::read_to_string(place(level, "txt")).unwrap();
        assert!(
            hashes(level, &logs) == before,
            "the rules of feature level {level} have changed, and replicas of two releases would hold different states: follow the new rule from \
             the next level on only (docs/design/upgrades.md)"
        );
    }
}

/// Returns a log in which nodes are drained, depart and lose their cordons.
fn node_drain() -> Vec<(UnixMs, Command)> {
    let mut world = OneCluster::new(2, 8, &[], 0);
    let spec = batch(vec![group("w", 2, 64, 512, 8, &["H100"])]).into();
    let info = info("eu-1", "eu-west");
    let mut log = vec![
        Command::BeginTerm { term: world.state.term },
        Command::Join { info, incarnation: Incarnation(1), last_command: CommandNumber(0), attempts: vec![] },
        Command::Submit { key: key("a"), uid: uid("a"), spec },
    ];
    world.apply(log[2].clone()).unwrap();
    log.push(Command::Bind(Box::new(world.plan().bindings.remove(0))));
    for node in ["n0", "n1"] {
        let to = Cordoning::Drain { reason: Some("fans".into()), force: false, max_at_once: Some(1) };
        let drain = Command::CordonNode { cluster: cluster("eu-1"), node: node.parse().unwrap(), to };
        world.apply(drain.clone()).unwrap();
        log.push(drain);
    }
    log.push(Command::EndDrained(Box::new(world.plan().drains.remove(0))));
    let gone = Command::NodesGone { cluster: cluster("eu-1"), nodes: ["n1".parse().unwrap()].into() };
    log.push(gone.clone());
    log.into_iter().map(|command| (UnixMs(0), command)).chain([(UnixMs(GONE_NODE_MS), gone)]).collect()
}

/// Returns a log whose states depend on the names, UIDs and window of tasks.
fn array_rerun() -> Vec<(UnixMs, Command)> {
    let mut spec = batch(vec![group("w", 1, 1, 1, 1, &[])]);
    spec.array = serde_json::from_str(r#"{"indexes": "0-299"}"#).unwrap();
    let log = [
        Command::Submit { key: key("a"), uid: uid("a"), spec: spec.into() },
        Command::Cancel { key: key("a") },
        Command::Rerun { key: key("a"), uid: uid("a"), indexes: "1,299".parse().ok(), request: None, changes: None },
        Command::Delete { key: key("a") },
    ];
    log.into_iter().map(|command| (UnixMs(0), command)).collect()
}

#[test]
#[ignore = "writes the log of the latest level"]
fn write_latest_level_fixtures() {
    let mut runner = TestRunner::deterministic();
    let kinds = [lending().boxed(), stretching().boxed(), draining().boxed(), editing().boxed()];
    let mut logs = vec![];
    for kind in kinds.iter().cycle().take(16) {
        let mut history = History::new();
        history.log = Some(vec![]);
        // The planner's commands depend on the level.
        history.accepted(Command::RaiseLevel { to: Level::LATEST }).unwrap();
        kind.new_tree(&mut runner).unwrap().current().iter().for_each(|op| history.step(op).unwrap());
        history.settle().unwrap();
        logs.extend(history.log);
    }
    logs.push(node_drain());
    logs.push(array_rerun());
    let logs = Logs { logs };
    std::fs::write(place(Level::LATEST, "log"), encode_record(&logs).unwrap()).unwrap();
    std::fs::write(place(Level::LATEST, "txt"), hashes(Level::LATEST, &logs)).unwrap();
}

#[test]
fn min_run_time_and_fair_share_need_level_7() {
    for spec in [r#"{"minRunTime": "1m"}"#, r#"{"minRunTime": "0s"}"#, r#"{"order": "fairShare"}"#] {
        let spec: protocol::pool::PoolSpec = serde_json::from_str(spec).unwrap();
        assert_eq!(record::level::of(&spec), 7, "{spec:?}");
    }
}
