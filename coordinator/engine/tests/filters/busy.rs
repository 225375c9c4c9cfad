//! Filters on a busy cluster: reservations, preemptions, and plans that reuse their cache.

use std::collections::BTreeMap;

use engine::plan::{Plan, PlanCache, PlanLimits, plan_again};
use proptest::prelude::*;
use protocol::kubernetes::ObjectKind::PersistentVolumeClaim;

use super::*;

const RDMA: &str = "rdma/ib";

fn victims(world: &mut World) -> Vec<String> {
    let mut plans = (0..3).map(|_| {
        world.0.now_ms += 60_000;
        world.0.plan()
    });
    let preemption = plans.find_map(|plan| plan.preemptions.into_iter().next()).expect("a preemption");
    world.0.preempt(&preemption).unwrap();
    preemption.victims.iter().map(|victim| victim.key.name.to_string()).collect()
}

#[test]
fn reclaim_preempts_on_the_selected_node() {
    let mut world = World::with_pools(&["a-1", "a-2"], &[("own", "gpu=8"), ("guest", "gpu=0")]);
    let in_pool = |pool: &str, spec| WorkloadSpec { pool: Some(pool.parse().unwrap()), ..spec };
    for name in ["old", "young"] {
        world.place(name, in_pool("guest", job("x", 1, 8, json!({}))));
        world.0.report(name, AttemptState::Running);
        world.0.now_ms += 60_000;
    }
    world.submit("owner", in_pool("own", job("x", 1, 8, json!({"nodeSelector": {HOSTNAME: "a-1"}}))));
    assert_eq!(victims(&mut world), ["old"]);
    assert_eq!(world.planned("owner"), "a-1");
}

#[test]
fn backfill_with_the_gangs_port_is_preempted() {
    let mut world = World::new(&["a-1", "a-2"]);
    world.place("holder", job("x", 1, 8, json!({})));
    assert_eq!(world.place("gang", job("x", 2, 2, with_port(22))), "");
    assert_eq!(world.place("rival", job("x", 1, 1, with_port(22))), "a-2");
    assert_eq!(world.place("harmless", job("x", 1, 1, json!({}))), "a-2");
    world.end("holder");
    assert_eq!(victims(&mut world), ["rival"]);
    assert_eq!(world.planned("gang"), "a-1 a-2");
}

#[test]
fn wait_for_exclusive_volume_leaves_no_node_idle() {
    let mut world = World::new(&["a-1", "a-2"]);
    world.add_object(PersistentVolumeClaim, "own", ObjectFacts { max_users: Some(1), ..ObjectFacts::default() });
    world.place("user", job("x", 1, 1, with_claim("own")));
    let mut elsewhere = with_claim("own");
    elsewhere["nodeSelector"] = json!({HOSTNAME: "a-2"});
    world.submit("next", job("x", 1, 1, elsewhere));
    world.assert_waits("next", "PersistentVolumeClaim own, whose limit of users (1) is reached");
    assert!(world.0.plan().waiting[&uid("next")].reserved.is_some());
    assert_eq!(world.place("filler", job("x", 1, 8, json!({}))), "a-2");
}

#[derive(Debug, Clone)]
struct Drawn {
    app: u8,
    count: u32,
    gpus: u32,
    rdma: u32,
    has_port: bool,
    /// An app, and whether its whole zone is avoided.
    avoids: Option<(u8, bool)>,
}

impl Drawn {
    fn spec(&self) -> WorkloadSpec {
        let avoiding =
            |(app, by_zone): (u8, bool)| apart(term(if by_zone { ZONE } else { HOSTNAME }, &app.to_string()));
        let mut fields = self.avoids.map_or(json!({}), avoiding);
        fields["limits"] = json!({RDMA: self.rdma});
        if self.has_port {
            fields["ports"] = with_port(22)["ports"].take();
        }
        job(&self.app.to_string(), self.count, self.gpus, fields)
    }

    /// Returns true if one of its pods can be on a node, given all other pods with their nodes.
    fn fits(&self, node: &str, others: &[(&Drawn, String)]) -> bool {
        let beside = || others.iter().filter(|(_, at)| at == node).map(|(other, _)| *other).chain([self]);
        let repels = |one: &Drawn, other: &Drawn, at: &str| {
            one.avoids
                .is_some_and(|(app, by_zone)| app == other.app && (at == node || (by_zone && at[..1] == node[..1])))
        };
        beside().map(|pod| pod.gpus).sum::<u32>() <= 8
            && beside().map(|pod| pod.rdma).sum::<u32>() <= 3
            && beside().filter(|pod| pod.has_port).count() <= 1
            && !others.iter().any(|(other, at)| repels(self, other, at) || repels(other, self, at))
    }
}

fn drawn() -> impl Strategy<Value = Drawn> {
    let avoids = prop::option::weighted(0.3, (0..3u8, any::<bool>()));
    (0..3u8, 1..4u32, 1..3u32, 0..2u32, prop::bool::weighted(0.2), avoids)
        .prop_map(|(app, count, gpus, rdma, has_port, avoids)| Drawn { app, count, gpus, rdma, has_port, avoids })
}

proptest! {
    #[test]
    fn plans_under_churn_break_no_filter(
        rounds in prop::collection::vec((prop::collection::vec(drawn(), 0..6), any::<prop::sample::Index>()), 1..8),
    ) {
        const NODES: [&str; 5] = ["a-1", "a-2", "b-1", "b-2", "c-1"];
        let mut world = World::new(&NODES);
        NODES.iter().for_each(|node| world.offer(node, RDMA, 3, 0));
        let mut cache = PlanCache::default();
        let mut jobs: BTreeMap<String, &Drawn> = BTreeMap::new();
        for (round, (new, ending)) in rounds.iter().enumerate() {
            for (index, job) in new.iter().enumerate() {
                world.submit(&format!("j{round}-{index}"), job.spec());
                jobs.insert(format!("j{round}-{index}"), job);
            }
            world.0.now_ms += 60_000;
            let OneCluster { state, fleet, memory, now_ms } = &mut world.0;
            fleet.catch_up(state, "eu-1");
            let cached = plan_again(state, &fleet.capacity, (memory, &mut cache), UnixMs(*now_ms), PlanLimits::of(100));
            let plan = world.0.plan_before_next_frame();
            prop_assert_eq!(&Plan { work: plan.work, ..cached }, &plan);
            let mut pods = vec![];
            for (name, job) in &jobs {
                for node in world.nodes_of(name) {
                    prop_assert!(job.fits(&node, &pods), "{name} on {node} beside {pods:?}");
                    pods.push((*job, node));
                }
            }
            for (name, job) in jobs.iter().filter(|(_, job)| job.count == 1) {
                let Some(waiting) = plan.waiting.get(&uid(name)) else { continue };
                let lacks_room = matches!(waiting.cause, engine::reasons::WaitCause::NoRoom);
                prop_assert!(!lacks_room || NODES.iter().all(|node| !job.fits(node, &pods)), "{name} could run");
            }
            let live: Vec<&String> = jobs.keys().filter(|name| !world.nodes_of(name).is_empty()).collect();
            if !live.is_empty() {
                world.end(ending.get(&live).as_str());
            }
        }
    }
}
