//! Seeded fleets, gangs and foreign pods. Labels, ports and claims come from small sets, so that rules collide often.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::objects::{
    FABRIC, Gang, HOST, HUGE_PAGES, REQUIRED, ZONE, labels, local_volume, merged, name_of, node, offering, volume,
    zonal_volume,
};

const ZONES: [&str; 3] = ["a", "b", "c"];
const FABRICS: [&str; 2] = ["ib", "roce"];
const GENERATION: &str = "example.org/generation";
const TAINT: &str = "example.org/dedicated";
const RDMA: &str = "rdma/hca";
/// The apps of foreign pods.
const SERVICES: [&str; 2] = ["cache", "database"];
/// The team whose jobs attract others.
pub const ANCHOR_TEAM: &str = "anchor";
const TEAMS: [&str; 5] = [ANCHOR_TEAM, "speech", "vision", "search", "robots"];

type Rule = fn(&mut Generator, Gang) -> Gang;

/// The rules that also stand in the way of other pods.
const OBSTACLES: [Rule; 6] = [
    |random, gang| gang.limit(RDMA, random.pick(&["1", "2", "4"])),
    |random, gang| gang.limit(HUGE_PAGES, random.pick(&["2Gi", "6Gi"])),
    |random, gang| gang.limit("ephemeral-storage", random.pick(&["300Gi", "600Gi"])),
    |random, gang| gang.host_port(random.pick(&[8080, 8080, 9090]), random.pick(&["TCP", "TCP", "UDP"])),
    Generator::claim,
    Generator::anti_affinity,
];
const DEMANDS: [Rule; 5] = [
    |random, gang| gang.select(FABRIC, random.pick(&FABRICS)),
    |random, gang| gang.limit("cpu", random.pick(&["48", "100"])),
    Generator::node_affinity,
    Generator::affinity,
    Generator::spread,
];

pub struct Generator {
    random: ChaCha8Rng,
    names: usize,
    /// The claims of the current fleet, and one that does not exist.
    claims: Vec<String>,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self { random: ChaCha8Rng::seed_from_u64(seed), names: 0, claims: vec![] }
    }

    pub fn chance(&mut self, probability: f64) -> bool {
        self.random.random_bool(probability)
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())].clone()
    }

    fn name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}-{}", self.names)
    }

    pub fn node(&mut self) -> Value {
        let effect = self.pick(&["NoSchedule", "NoExecute", "PreferNoSchedule"]);
        let options = [
            (1.0, labels(json!({ZONE: self.pick(&ZONES)}))),
            (0.8, labels(json!({FABRIC: self.pick(&FABRICS)}))),
            (0.8, labels(json!({GENERATION: self.pick(&["8", "9", "10", "11"])}))),
            (0.6, offering(json!({RDMA: "4"}))),
            (0.6, offering(json!({HUGE_PAGES: "8Gi"}))),
            (0.1, offering(json!({"pods": "3"}))),
            (0.2, json!({"spec": {"taints": [{"key": TAINT, "effect": effect}]}})),
        ];
        let plain = node(&self.name("node"), self.pick(&[4, 8, 8, 8]), json!({}));
        options.into_iter().filter(|(share, _)| self.chance(*share)).map(|(_, fields)| fields).fold(plain, merged)
    }

    /// Returns the volumes that later pods claim.
    pub fn volumes(&mut self, nodes: &[Value]) -> Vec<Value> {
        let volumes = vec![
            zonal_volume(&self.name("zonal"), self.pick(&ZONES)),
            zonal_volume(&self.name("zonal"), self.pick(&ZONES)),
            local_volume(&self.name("local"), &name_of(&self.pick(nodes))),
            volume(&self.name("exclusive"), "ReadWriteOncePod"),
        ];
        self.claims = volumes.iter().map(name_of).chain(["missing".to_owned()]).collect();
        volumes
    }

    /// Returns a gang of at most eight members, because a workload's status names no more nodes.
    pub fn gang(&mut self) -> Gang {
        let members = self.pick(&[1, 1, 1, 1, 2, 2, 3, 3, 5, 8]);
        let gpus = self.pick(&[0, 1, 1, 1, 2, 2, 4, 8]);
        let mut gang = Gang::new(&self.name("gang"), members, gpus).metadata(json!({
            "labels": {"team": self.pick(&TEAMS)},
            // Terminating pods keep their ports and claims.
            "annotations": {"testbed.tidewater.dev/ends-after": self.pick(&["0s", "1s"])},
        }));
        if self.chance(0.4) {
            gang = gang.tolerate(TAINT);
        }
        for rule in OBSTACLES.into_iter().chain(DEMANDS) {
            if self.chance(0.15) {
                gang = rule(self, gang);
            }
        }
        gang
    }

    /// Returns a pod for one of these nodes. The scheduler's choice would not follow from the seed.
    pub fn foreign_pod(&mut self, nodes: &[Value]) -> Value {
        let pod = Gang::new(&self.name("foreign"), 1, self.pick(&[0, 0, 1, 3]))
            .metadata(json!({"labels": {"app": self.pick(&SERVICES)}}))
            .select(HOST, &name_of(&self.pick(nodes)))
            .tolerate(TAINT);
        if self.chance(0.2) {
            return pod.anti_affinity(self.topology(), json!({"team": self.pick(&TEAMS)})).foreign_pod();
        }
        self.pick(&OBSTACLES)(self, pod).foreign_pod()
    }

    fn topology(&mut self) -> &'static str {
        self.pick(&[HOST, HOST, HOST, ZONE, ZONE, FABRIC])
    }

    fn claim(&mut self, gang: Gang) -> Gang {
        gang.claim(&self.pick(&self.claims.clone()))
    }

    fn node_affinity(&mut self, gang: Gang) -> Gang {
        let terms: Vec<Value> = (0..self.pick(&[1, 1, 2])).map(|_| self.node_term()).collect();
        gang.spec(json!({"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}}}))
    }

    fn node_term(&mut self) -> Value {
        let mut expression = || {
            let choices = [
                json!({"key": FABRIC, "operator": self.pick(&["In", "NotIn"]), "values": [self.pick(&FABRICS)]}),
                json!({"key": ZONE, "operator": self.pick(&["In", "NotIn"]), "values": [self.pick(&ZONES)]}),
                json!({"key": self.pick(&[FABRIC, GENERATION]), "operator": self.pick(&["Exists", "DoesNotExist"])}),
                json!({"key": GENERATION, "operator": self.pick(&["Gt", "Lt"]), "values": [self.pick(&["9", "10"])]}),
            ];
            self.pick(&choices)
        };
        let expressions = [expression(), expression()];
        json!({"matchExpressions": expressions[..self.pick(&[1, 1, 2])]})
    }

    /// Selects the gang's own pods, those of a team's jobs, or foreign pods.
    fn selector(&mut self, gang: &Gang, team: &str) -> Value {
        let own = json!({self.pick(&["app", "job-name"]): gang.name});
        let foreign = json!({"app": self.pick(&SERVICES)});
        self.pick(&[own, json!({"team": team}), foreign])
    }

    fn affinity(&mut self, gang: Gang) -> Gang {
        let selector = self.selector(&gang, ANCHOR_TEAM);
        gang.affinity(self.topology(), selector)
    }

    fn anti_affinity(&mut self, gang: Gang) -> Gang {
        let team = self.pick(&TEAMS);
        let selector = self.selector(&gang, team);
        gang.anti_affinity(self.topology(), selector)
    }

    fn spread(&mut self, gang: Gang) -> Gang {
        let name = gang.name.clone();
        let apps = [name.as_str(), self.pick(&SERVICES)];
        let fields = json!({
            "maxSkew": self.pick(&[1, 1, 2]),
            "minDomains": self.pick(&[1, 1, 1, 4]),
            "nodeAffinityPolicy": self.pick(&["Honor", "Honor", "Ignore"]),
            "nodeTaintsPolicy": self.pick(&["Honor", "Ignore"]),
        });
        gang.spread(self.topology(), &apps[..self.pick(&[1, 2])], fields)
    }
}
