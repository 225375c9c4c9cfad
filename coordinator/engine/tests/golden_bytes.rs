//! The exact bytes of commands and states in the log and in snapshots. The format may grow, but
//! what exists never changes.

use crate::support;
use std::collections::BTreeMap;
use std::fmt::Write;

use crate::support::*;
use engine::State;
use engine::commands::{
    Binding, Command, Cordoning, DeletionTarget, DrainEnd, Expect, Fence, GrantCredit, Growth, IdleEnd, Preemption,
    Shrink, Submission, Victim,
};
use engine::reasons::{Candidate, Copies, Decision, Obstacle, ReservationHolder, ScoreTerm};
use engine::state::Avoided;
use engine::state::pools::CreditGrant;
use engine::token_keys::PublicKey;
use proptest::prelude::*;
use protocol::codec::{CodecError, decode_record, encode_record};
use protocol::control::{AttemptState, GroupPlacement, NodeShare};
use protocol::identity::Identity;
use protocol::ids::*;
use protocol::pool::{Amounts, OwnershipSpec, Resource};
use protocol::resources::DataSize;
use protocol::sku::Sku;
use protocol::workload::Spread;

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for row in bytes.chunks(32) {
        row.iter().for_each(|b| write!(text, "{b:02x}").unwrap());
        text.push('\n');
    }
    text
}

fn decision() -> Decision {
    let term = ScoreTerm { name: "cost".into(), value: -5, unit: "milli/h".into() };
    let obstacle = Obstacle::NoRoom {
        group: GroupName::new("w").unwrap(),
        each: resources(8, 64, 1),
        excluded: Default::default(),
        sku: Some(Sku::from_driver("H100")),
        spread: Spread::Nodes,
        zones: vec![],
        needs: 4,
        fits: 2,
        held_by_ghosts: 1,
        held_by_sick: 0,
        held_by_foreign: 2,
        held_by_attempts: 3,
        on_avoided: 1,
        avoided: Some(Avoided {
            until: UnixMs(60_000),
            attempt: AttemptNumber(2),
            failures: 1,
            is_quarantine: false,
            is_refusal: false,
        }),
        domains: None,
    };
    let copies = Copies { clusters: vec![cluster("eu-1")], regions: vec![Region::new("us-east").unwrap()], more: 2 };
    let no_copy = Obstacle::NoCopy { data: imagenet(), size: DataSize(2 << 20), copies };
    let cordoned = Obstacle::Cordoned { since: UnixMs(5000), reason: "a new switch".into(), drained: true };
    let candidates = vec![
        Candidate::new(cluster("eu-1"), None).with_score(vec![term]),
        Candidate::new(cluster("eu-2"), Some(obstacle)),
        Candidate::new(cluster("eu-3"), Some(no_copy)),
        Candidate::new(cluster("eu-4"), Some(cordoned)),
    ];
    let holders = vec![ReservationHolder { workload: key("big"), uid: Uid(9) }];
    Decision {
        candidates,
        sequence: 9,
        age_ms: 20,
        engine: "0.1.0".into(),
        bypassed: holders,
        despite: None,
        omitted: None,
        turn: None,
    }
}

fn imagenet() -> DataName {
    DataName::new("imagenet").unwrap()
}

fn owner() -> Namespace {
    Namespace::new("team-a").unwrap()
}

fn commands() -> Vec<(&'static str, Command)> {
    let placement = GroupPlacement {
        group: GroupName::new("w").unwrap(),
        each: resources(8, 64, 1),
        sku: Some(Sku::from_driver("H100")),
        nodes: vec![NodeShare { node: NodeName::new("n0").unwrap(), members: 2 }],
    };
    let binding = Binding {
        key: key("a"),
        uid: uid("a"),
        attempt: AttemptNumber(1),
        term: Term(3),
        cluster: cluster("eu-1"),
        placement: vec![placement.clone()],
        decision: decision().into(),
    };
    let mut info = info("eu-1", "eu-west");
    info.prices.push(price("H100", 2500));
    let spec = Box::new(batch(vec![group("w", 2, 8, 64, 1, &["H100"])]));
    let running = report("a", 1, 2, AttemptState::Running);
    let lost = AttemptId { workload: uid("a"), number: AttemptNumber(2) };
    let mut pool = script::pool_of(&["within", "cpu=100/-/1", "gpu/H100=8/16/2/static"]);
    pool.access.submit.insert("team-a".into());
    let rule = OwnershipSpec { pool: Some(script::pool("research")), parent: Some(owner()) };
    let data = script::data_of(&["2Ti", "in=eu-1", "region=us-east"]);
    let (attempt, since) = (AttemptNumber(1), UnixMs(60_000));
    let (key_, uid_) = (key("a"), uid("a"));
    let shrink = Shrink { key: key_.clone(), uid: uid_, attempt, members: vec![placement.clone()] };
    let preemption = Preemption {
        term: Term(3),
        by: key("b"),
        by_uid: uid("b"),
        victims: vec![Victim { key: key("c"), uid: uid("c"), attempt }],
        shrinks: vec![shrink],
        moves: true,
        basis: Default::default(),
        fleet: Amounts([(Resource::Gpu, 8000)].into()),
        clusters: [cluster("eu-1")].into(),
        entitlements: None,
        reclaimed: 0,
    };
    let growth = Growth {
        term: Term(3),
        key: key_,
        uid: uid_,
        attempt,
        sized_by: CommandNumber(301),
        members: vec![placement.clone()],
    };
    let idle = IdleEnd { term: Term(3), key: key("a"), uid: uid("a"), attempt, since };
    let credit = CreditGrant { to: Amounts([(Resource::Gpu, 64_000)].into()), until: UnixMs(90_000) };
    let grant = GrantCredit { term: Term(3), pool: script::pool("research"), grant: Some(credit) };
    let reason = || "its lease ends".to_owned();
    let drain = Cordoning::Drain { reason: Some(reason()), force: true, max_at_once: Some(2) };
    let drained =
        DrainEnd { term: Term(3), key: key("a"), uid: uid("a"), attempt, cluster: cluster("eu-1"), node: None };
    let item = Submission { key: key("a"), uid: uid("a"), spec: spec.clone().into(), metadata: None };
    let fence = Fence { term: Term(3), key: key("a"), uid: uid("a"), attempt };
    let token_key = PublicKey { x: [1; 32], y: [254; 32] };
    let target = DeletionTarget::Workload { key: key("a"), uid: Some(uid("a")) };
    vec![
        ("Fence", Command::Fence(Box::new(fence))),
        ("SetTokenKey", Command::SetTokenKey { replica: ReplicaId(2), key: Some(token_key) }),
        ("OpenEpoch", Command::BeginTerm { term: Term(3) }),
        ("Submit", Command::Submit { key: key("a"), uid: uid("a"), spec: spec.into() }),
        ("Bind", Command::Bind(Box::new(binding))),
        (
            "Join",
            Command::Join {
                info,
                incarnation: Incarnation(7),
                last_command: CommandNumber(300),
                attempts: vec![running.clone()],
            },
        ),
        ("Report", Command::Report { cluster: cluster("eu-1"), report: running }),
        ("LoseCluster", Command::LoseCluster { cluster: cluster("eu-1") }),
        ("Cancel", Command::Cancel { key: key("a") }),
        ("Delete", Command::Delete { key: key("a") }),
        ("Archive", Command::Archive { workloads: vec![(key("a"), uid("a"))] }),
        ("Expire", Command::Expire { key: key("a"), uid: uid("a") }),
        ("Forget", Command::Forget { key: key("a"), attempt: lost, reason: "its node was taken away".into() }),
        ("SetPool", Command::SetPool { name: script::pool("research"), spec: Box::new(pool), expect: Expect::Absent }),
        ("DeletePool", Command::DeletePool { name: script::pool("research") }),
        (
            "SetOwnershipRule",
            Command::SetOwnershipRule { owner: owner(), spec: rule, expect: Expect::Version(LogIndex(3)) },
        ),
        ("DeleteOwnershipRule", Command::DeleteOwnershipRule { owner: owner() }),
        ("EndIdle", Command::EndIdle(Box::new(idle))),
        ("SetData", Command::SetData { name: imagenet(), spec: Box::new(data), expect: Expect::Any }),
        ("DeleteData", Command::DeleteData { name: imagenet() }),
        ("Preempt", Command::Preempt(Box::new(preemption))),
        ("Grow", Command::Grow(Box::new(growth))),
        ("RaisePool", Command::GrantCredit(Box::new(grant))),
        ("Cordon", Command::Cordon { cluster: cluster("eu-1"), to: drain }),
        ("EndDrained", Command::EndDrained(Box::new(drained))),
        ("RemoveCluster", Command::RemoveCluster { cluster: cluster("us-1"), reason: reason(), lost_for_good: true }),
        ("DeleteExactly", Command::DeleteExactly { what: target, version: Some(LogIndex(7)) }),
        ("Remember", Command::Remember { term: Term(3), memory: Box::default() }),
        ("Resume", Command::Resume { key: key("a"), uid: uid("a") }),
        ("Revoke", Command::Revoke { whose: Identity::Cluster(cluster("eu-1")) }),
        ("SubmitList", Command::SubmitList { items: vec![item].into(), atomic: true }),
    ]
}

#[test]
fn command_encoding_is_stable() {
    let mut text = String::new();
    for (name, command) in commands() {
        let bytes = encode_record(&command).unwrap();
        assert_eq!(decode_record::<Command>(&bytes).unwrap(), command);
        write!(text, "{name}\n{}", hex(&bytes)).unwrap();
    }
    insta::assert_snapshot!(text);
}

#[test]
fn state_encoding_is_stable() {
    let mut state = State::default();
    let commands: BTreeMap<&str, Command> = commands().into_iter().collect();
    for (index, name) in (1..).zip([
        "OpenEpoch",
        "SetPool",
        "SetData",
        "Submit",
        "Join",
        "Bind",
        "Report",
        "LoseCluster",
        "Cancel",
        "SetTokenKey",
        "Revoke",
    ]) {
        let applied = state.apply(LogIndex(index), &commands[name], UnixMs(1000 * index));
        assert!(applied.outcome.is_ok(), "{name}: {:?}", applied.outcome);
    }
    let bytes = encode_record(&state).unwrap();
    assert_eq!(decode_record::<State>(&bytes).unwrap(), state);
    insta::assert_snapshot!(hex(&bytes));
}

#[test]
fn drained_and_removed_cluster_encoding_is_stable() {
    let mut state = State::default();
    let commands: BTreeMap<&str, Command> = commands().into_iter().collect();
    let join = Command::Join {
        info: info("us-1", "us-east"),
        incarnation: Incarnation(8),
        last_command: CommandNumber(12),
        attempts: vec![],
    };
    let lost = Command::LoseCluster { cluster: cluster("us-1") };
    let named = |name: &str| commands[name].clone();
    let all = ["OpenEpoch", "SetPool", "SetData", "Submit", "Join", "Bind", "Cordon", "EndDrained"].map(named);
    let all = all.into_iter().chain([join, lost, named("RemoveCluster")]);
    for (index, command) in (1..).zip(all) {
        let applied = state.apply(LogIndex(index), &command, UnixMs(1000 * index));
        assert!(applied.outcome.is_ok(), "{command:?}: {:?}", applied.outcome);
    }
    let bytes = encode_record(&state).unwrap();
    assert_eq!(decode_record::<State>(&bytes).unwrap(), state);
    insta::assert_snapshot!(hex(&bytes));
}

#[test]
fn resized_attempt_encoding_is_stable() {
    let group = elastic(support::group("w", 2, 8, 64, 1, &["H100"]), 3);
    let place = |members| GroupPlacement {
        group: group.name.clone(),
        each: resources(8, 64, 1),
        sku: Some(Sku::from_driver("H100")),
        nodes: vec![NodeShare { node: NodeName::new("n0").unwrap(), members }],
    };
    let head = GroupPlacement {
        group: GroupName::new("head").unwrap(),
        each: protocol::resources::Resources { cpu_milli: 1, memory_mib: 1, gpu_milli: 0 },
        sku: None,
        nodes: vec![NodeShare { node: NodeName::new("n0").unwrap(), members: 1 }],
    };
    let (attempt, term) = (AttemptNumber(1), Term(3));
    let join = Command::Join {
        info: info("eu-1", "eu-west"),
        incarnation: Incarnation(7),
        last_command: CommandNumber(300),
        attempts: vec![],
    };
    let all = [
        Command::BeginTerm { term },
        join,
        Command::Submit { key: key("a"), uid: uid("a"), spec: ray(1, vec![group.clone()]).into() },
        Command::Submit {
            key: key("b"),
            uid: uid("b"),
            spec: batch(vec![support::group("w", 1, 8, 64, 1, &["H100"])]).into(),
        },
        Command::Bind(Box::new(Binding {
            key: key("a"),
            uid: uid("a"),
            attempt,
            term,
            cluster: cluster("eu-1"),
            placement: vec![head, place(2)],
            decision: decision().into(),
        })),
        Command::Report { cluster: cluster("eu-1"), report: report("a", 1, 2, AttemptState::Running) },
        Command::Grow(Box::new(Growth {
            term,
            key: key("a"),
            uid: uid("a"),
            attempt,
            sized_by: CommandNumber(301),
            members: vec![place(2)],
        })),
        Command::Preempt(Box::new(Preemption {
            term,
            by: key("b"),
            by_uid: uid("b"),
            victims: vec![],
            shrinks: vec![Shrink { key: key("a"), uid: uid("a"), attempt, members: vec![place(1)] }],
            moves: false,
            basis: Default::default(),
            fleet: Amounts([(Resource::Gpu, 8000)].into()),
            clusters: [cluster("eu-1")].into(),
            entitlements: None,
            reclaimed: 0,
        })),
    ];
    let mut state = State::default();
    for (index, command) in (1..).zip(&all) {
        let applied = state.apply(LogIndex(index), command, UnixMs(1000 * index));
        assert!(applied.outcome.is_ok(), "{command:?}: {:?}", applied.outcome);
    }
    let bytes = encode_record(&state).unwrap();
    assert_eq!(decode_record::<State>(&bytes).unwrap(), state);
    insta::assert_snapshot!(hex(&bytes));
}

#[test]
fn truncated_or_padded_command_is_rejected() {
    for (name, command) in commands() {
        let bytes = encode_record(&command).unwrap();
        assert!(decode_record::<Command>(&bytes[..bytes.len() - 1]).is_err(), "{name} cut short");
        let longer: Vec<u8> = bytes.iter().copied().chain([0]).collect();
        assert!(matches!(decode_record::<Command>(&longer), Err(CodecError::LeftOver { .. })), "{name} lengthened");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    /// Damaged bytes are rejected or read as something else, but reading never panics.
    #[test]
    fn damaged_bytes_never_panic(which in any::<prop::sample::Index>(), at in any::<prop::sample::Index>(), value in any::<u8>()) {
        let commands = commands();
        let mut bytes = encode_record(&which.get(&commands).1).unwrap();
        let at = at.index(bytes.len());
        bytes[at] = value;
        if let Ok(command) = decode_record::<Command>(&bytes) {
            State::default().apply(LogIndex(1), &command, UnixMs(0));
        }
        let _state = decode_record::<State>(&bytes);
    }
}
