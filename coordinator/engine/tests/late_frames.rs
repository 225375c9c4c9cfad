//! The planner usually learns of an end before a capacity frame shows its capacity as free. A plan in between must
//! not cost a gang its turn, or anybody their work.

use crate::support::one_cluster::OneCluster;
use crate::support::*;
use engine::Phase;
use engine::commands::Binding;
use engine::plan::{Plan, pools};
use engine::reasons::{ReservationHolder, WaitCause, Waiting};
use proptest::prelude::*;
use protocol::control::AttemptState;
use protocol::ids::{Uid, UnixMs};
use protocol::pool::Resource;

const GPUS: u64 = 8;
const POOLS: [&str; 2] = ["ads", "maps"];

#[derive(Debug, Clone)]
enum Event {
    Submit {
        pool: usize,
        members: u32,
        gpus: u64,
        priority: i32,
    },
    /// One of the running workloads succeeds.
    End(prop::sample::Index),
    /// This many seconds pass.
    Wait(u64),
}

fn event() -> impl Strategy<Value = Event> {
    let size = prop_oneof![4 => (Just(1), 1..=4u64), 1 => (1..=3u32, 4..=GPUS)];
    let submit = (0..POOLS.len(), size, 0..=1).prop_map(|(pool, (members, gpus), priority)| Event::Submit {
        pool,
        members,
        gpus,
        priority,
    });
    let wait = prop::sample::select(&[40, 1_000_000][..]).prop_map(Event::Wait);
    prop_oneof![6 => submit, 2 => any::<prop::sample::Index>().prop_map(Event::End), 2 => wait]
}

/// Makes a plan with a current frame, and lets the workloads run that it places.
fn plan_and_run(cluster: &mut OneCluster) -> Plan {
    let plan = cluster.plan();
    plan.bindings.iter().for_each(|binding| cluster.report(binding.key.name.as_str(), AttemptState::Running));
    cluster.fleet.catch_up(&cluster.state, "eu-1");
    plan
}

fn places(plan: &Plan, gang: Uid) -> bool {
    plan.bindings.iter().any(|binding| binding.uid == gang)
}

fn has_nodes(plan: &Plan, gang: Uid) -> bool {
    places(plan, gang)
        || plan.memory.reservations.contains_key(&gang)
        || plan.memory.claims.iter().any(|claim| claim.uid == gang)
}

fn entitled_gpus(cluster: &OneCluster) -> Vec<u64> {
    let all = pools(&cluster.state, &cluster.fleet.capacity, UnixMs(cluster.now_ms));
    all.values().map(|pool| pool.entitled.of(&Resource::Gpu)).collect()
}

fn exceeds_entitlement(cluster: &OneCluster, gang: Uid) -> bool {
    let gang = cluster.state.workload_by_uid(gang).unwrap();
    let pool = &pools(&cluster.state, &cluster.fleet.capacity, UnixMs(cluster.now_ms))[&gang.pool];
    let needs: u64 = gang.gang().iter().map(|group| group.each.gpu_milli * u64::from(group.count)).sum();
    pool.held.of(&Resource::Gpu) + needs > pool.entitled.of(&Resource::Gpu)
}

fn names(holders: &[ReservationHolder], gang: Uid) -> bool {
    holders.iter().any(|holder| holder.uid == gang)
}

/// Checks that a late frame leaves a gang what was freed for it, if that lets it start.
fn check_after_preemption(cluster: &OneCluster, gang: Uid) -> Result<(), TestCaseError> {
    let timely = cluster.clone().plan();
    let mut delayed = cluster.clone();
    let late = delayed.plan_before_next_frame();
    if !places(&timely, gang) {
        return Ok(());
    }
    // A gang that is outranked keeps no reservation, whatever the frame shows.
    let first = late.waiting.get(&gang).filter(|waiting| waiting.place == 1);
    prop_assert!(first.is_none_or(|waiting| waiting.reserved.is_some()), "its reservation is lost: {first:?}");
    // A backfill that moves for the gang stays its backfill, beside its place.
    let is_in_its_way = |binding: &&Binding| names(&binding.decision.bypassed, gang) && !places(&timely, binding.uid);
    prop_assert_eq!(late.bindings.iter().find(is_in_its_way), None, "a backfill takes its place");
    prop_assert_eq!(late.preemptions.iter().find(|more| more.by_uid == gang), None, "more is preempted for it");
    prop_assert!(places(&late, gang) || places(&delayed.plan(), gang), "it does not start with the next frame");
    Ok(())
}

/// Checks that a late frame costs no gang with a reservation its quota. Only those count that are first in their
/// queues: for others it depends on what the plan places before them.
fn check_after_end(cluster: &OneCluster) -> Result<(), TestCaseError> {
    let timely = cluster.clone().plan();
    let mut delayed = cluster.clone();
    let late = delayed.plan_before_next_frame();
    let mut current = cluster.clone();
    current.fleet.catch_up(&cluster.state, "eu-1");
    prop_assert_eq!(entitled_gpus(cluster), entitled_gpus(&current));
    let lacks_quota = |waiting: &Waiting| waiting.place == 1 && matches!(waiting.cause, WaitCause::Quota(_));
    for (gang, _) in cluster.memory.reserved() {
        let pool_of = |uid| cluster.state.workload_by_uid(uid).map(|workload| &workload.pool);
        // A backfill may claim the gang's quota, because the gang can take that back. The gang must keep its nodes.
        let has_backfill = |plan: &Plan| {
            plan.memory.claims.iter().any(|claim| pool_of(claim.uid) == pool_of(gang) && names(&claim.bypassed, gang))
        };
        if has_backfill(&late) || has_backfill(&timely) {
            let next = delayed.clone().plan_before_next_frame();
            prop_assert!(!has_nodes(&late, gang) || has_nodes(&next, gang), "a backfill's claim costs it its nodes");
            let mut claimants = late.memory.claims.iter().map(|claim| claim.uid);
            let starts_in_vain =
                |uid| next.bindings.iter().any(|binding| binding.uid == uid && names(&binding.decision.bypassed, gang));
            prop_assert!(
                !late.preemptions.is_empty() || !claimants.any(starts_in_vain),
                "a claimant gets nodes that were closed to it"
            );
            continue;
        }
        // A gang without quota borrows, but only once the frame shows the GPUs as free.
        if places(&timely, gang) && exceeds_entitlement(cluster, gang) {
            continue;
        }
        // The freed GPUs may go to others of its pool, if it would lose its work there.
        if timely.bindings.iter().any(|binding| binding.uid != gang && pool_of(binding.uid) == pool_of(gang)) {
            prop_assert!(
                !late.waiting.get(&gang).is_some_and(lacks_quota) || timely.waiting.get(&gang).is_some_and(lacks_quota)
            );
            continue;
        }
        let (timely, late) = (timely.waiting.get(&gang), late.waiting.get(&gang));
        prop_assert_eq!(late.is_some_and(lacks_quota), timely.is_some_and(lacks_quota), "{:?}", late);
    }
    Ok(())
}

fn check_history(nodes: usize, events: &[Event]) -> Result<(), TestCaseError> {
    let pools = [(POOLS[0], "gpu=0/-/1"), (POOLS[1], "within gpu=0/-/1")];
    let mut cluster = OneCluster::new(nodes, GPUS, &pools, 30_000);
    for (number, event) in events.iter().enumerate() {
        cluster.now_ms += 3_000;
        match *event {
            Event::Submit { pool, members, gpus, priority } => {
                cluster.submit(&format!("w{number}"), (members, gpus), |spec| {
                    (spec.pool, spec.priority) = (Some(script::pool(POOLS[pool]).into()), priority);
                });
            }
            Event::End(index) => {
                let running = cluster.state.workloads().filter(|workload| workload.phase == Phase::Running);
                let running: Vec<String> = running.map(|workload| workload.key.name.to_string()).collect();
                if !running.is_empty() {
                    cluster.report(&running[index.index(running.len())], AttemptState::Succeeded);
                    check_after_end(&cluster)?;
                }
            }
            Event::Wait(seconds) => cluster.now_ms += seconds * 1_000,
        }
        // The bindings of a plan may have made its preemption stale.
        let preemptions = plan_and_run(&mut cluster).preemptions;
        let applied = Vec::from_iter(preemptions.iter().filter(|preemption| cluster.preempt(preemption).is_ok()));
        for preemption in &applied {
            check_after_preemption(&cluster, preemption.by_uid)?;
        }
        if !applied.is_empty() {
            plan_and_run(&mut cluster);
        }
    }
    Ok(())
}

fn submit(pool: usize, members: u32, gpus: u64, priority: i32) -> Event {
    Event::Submit { pool, members, gpus, priority }
}

#[test]
fn higher_priority_takes_no_claim_that_only_awaits_a_frame() {
    let running = [submit(0, 1, 3, 0), submit(1, 3, 7, 0), submit(0, 1, 1, 0), submit(1, 1, 3, 0)];
    // The last job arrives during the reclaim delay of the one before it.
    let waiting = [submit(0, 1, 3, 0), Event::Wait(25), submit(0, 1, 5, 1)];
    check_history(4, &[&running[..], &waiting].concat()).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn late_frames_preserve_gang_order(nodes in 2..5usize, events in prop::collection::vec(event(), 10..40)) {
        check_history(nodes, &events)?;
    }
}
