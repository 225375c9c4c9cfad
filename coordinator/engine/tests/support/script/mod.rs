//! The script language: one command in each line, and comments after `#`. The output of a command
//! is printed below it.
//!
//! ```text
//! Fleet:
//! nodes CLUSTER COUNTxGPUS SKU ...   declares nodes (SKU `-` for none). Each GPU comes with 8 cores and 64Gi.
//!                                    A node without GPUs has 32 cores and 128Gi.
//!                                    GPUS `8/4`: 8 GPUs, each in 4 parts; `8/1`: only whole ones
//! zone CLUSTER ZONE NODE ...         sets the zone of nodes
//! ghosts|sick CLUSTER NODE N         makes N devices of a node ghosts or sick
//! busy CLUSTER NODE PERCENT          sets the activity of a node's devices
//! active CLUSTER NODE SUM            sets the total activity of the devices that attempts hold (`-`: unknown)
//! stale CLUSTER                      makes the cluster's capacity too old
//! catchup CLUSTER                    updates its capacity frame, which then includes every command so far
//! frame CLUSTER NUMBER NODE=GPUS ... updates it up to this command, with the free GPUs of these nodes
//!
//! Clusters:
//! join CLUSTER [region=R] [life=N] [last=N] [only=FRAMEWORK] [price=SKU:MILLI] [unfenced] [no-secrets]
//!      [WORKLOAD/ATTEMPT:REVISION:STATE ...]
//! lose CLUSTER · cordon C [REASON ...] · drain C [force] [most=N] [REASON ...] · uncordon C
//!                                    these three also take C/NODE
//! remove C [for-good] [REASON ...]
//! outstanding CLUSTER                prints the commands that the agent has not confirmed
//!
//! Workloads:
//! submit NAME [priority=N] [pool=P] [firm] [lasts=MS] [stops=MS] [require=R] [prefer=R] [zones=Z,...]
//!        [prefer-zones=Z,...] [retries=N] [after=NAME,...] [ttl=MS] [beside=NAME] [most=MILLI] [idle=MS]
//!        [saves=MS] [grace=MS] [failover=MS] [secret=NAME] [token=AUDIENCE] [apart] [reads=DATA,DATA!...]
//!        GROUP=COUNTx(GPUSxSKU|SKU|..., MILLImxSKU|... or CPUcpu) ...
//!        COUNT `2..6`: a Ray workload whose group has 2 to 6 members, with a tiny head
//!        DATA!: the data is required, not only preferred
//! report CLUSTER WORKLOAD/ATTEMPT:REVISION:STATE[:RESIZE[:settled][:GROUP@NODE*MEMBERS missing]]
//! cancel NAME [by=USER [now]] · delete NAME · expire NAME · resume NAME · forget NAME/ATTEMPT REASON ...
//! fence NAME/ATTEMPT [epoch=N] · why NAME · show NAME · warn ... (as in submit)
//!
//! Pools, data and keys:
//! pool NAME [parent=P] [within] [least|order=ORDER] [grace=MS] [minrun=MS] [allow=NAMESPACE,...] [RESOURCE=RESERVATION/LIMIT/SHARE[/static] ...]
//!                                    creates or changes a pool (LIMIT `-` for none)
//! drop-pool NAME · owner NAME [pool=P] [parent=O] · drop-owner NAME · pools
//! data NAME SIZE [in=CLUSTER,...] [region=R,...] [uri=URI] · drop-data NAME
//! token-key REPLICA [key=N]          sets the key with which a replica signs workload tokens, or none
//!
//! Planner:
//! plan [limit=N]                     makes a plan, and commits its commands
//! propose [limit=N] · commit         the same in two steps
//! forecast NAME
//! whatif EDIT + EDIT ...             EDIT: cluster C R | nodes C COUNTxGPUS SKU | drain C [waits|NODE] |
//!                                    uncordon C | pool NAME ... | drop-pool NAME | data NAME ... |
//!                                    drop-data NAME | submit NAME ...
//!
//! Time and leaders:
//! at MS                              sets the time
//! epoch N                            begins a term
//! level N                            raises the feature level
//! forget                             another leader takes over without the planner's memory
//! successor MS                       the leader stores its planner's memory, and another one takes over with it
//!                                    after this time
//! backup · restore                   stores the state, and restores it as from a backup
//! ```

mod words;

use std::fmt::Write;

use engine::capacity::NodeCapacity;
use engine::commands::{
    Applied, Binding, Command, Cordoning, DrainEnd, Expect, Fence, Growth, IdleEnd, Outcome, Preemption, Shrink,
};
use engine::token_keys::PublicKey;
use engine::{Effect, Level, State, plan};
use protocol::capacity::Sharing;
use protocol::control::{AttemptReport, AttemptState, GroupPlacement, NodeShare, Order, Resized};
use protocol::data::{DataKey, DataSpec, DataUri};
use protocol::errors::FailureClass;
use protocol::ids::*;
use protocol::pool::*;
use protocol::resources::{Gpus, Money, Span};
use protocol::workload::{DataNeed, Dependency, Framework, GroupSpec, OnClusterLoss, Spread, WorkloadSpec, ZoneSpec};

use super::*;
pub use words::*;

#[derive(Default)]
pub struct World {
    pub state: State,
    pub fleet: Fleet,
    /// The state of the last backup.
    backup: State,
    now: u64,
    index: u64,
    proposed: Vec<Binding>,
    preemptions: Vec<Preemption>,
    expirations: Vec<(WorkloadKey, Uid)>,
    idle: Vec<IdleEnd>,
    growths: Vec<Growth>,
    drains: Vec<DrainEnd>,
    pub(super) memory: plan::PlannerMemory,
}

/// Runs a script. Returns its lines, each with its output.
pub fn run(text: &str) -> String {
    let mut world = World::default();
    let mut output = String::new();
    for line in text.lines().map(str::trim_end) {
        writeln!(output, "{line}").unwrap();
        let words: Vec<&str> = line.split('#').next().unwrap().split_whitespace().collect();
        if let Some((verb, rest)) = words.split_first() {
            world.run_line(verb, rest).lines().for_each(|l| writeln!(output, "    {l}").unwrap());
        }
    }
    output
}

impl World {
    pub fn at(&self) -> UnixMs {
        UnixMs(self.now)
    }

    fn pools(&self) -> String {
        let standing = plan::pools(&self.state, &self.fleet.capacity, UnixMs(self.now));
        let output = standing.iter().map(|(name, s)| {
            let gpus = |amounts: &Amounts| Gpus(amounts.of(&Resource::Gpu)).to_string();
            let idle = if s.idle.is_empty() { String::new() } else { format!(", {} of them idle", gpus(&s.idle)) };
            format!(
                "{name}: entitled to {} gpu, holds {}{idle}, requests {} more ({} queued, {} live)\n",
                gpus(&s.entitled),
                gpus(&s.held),
                gpus(&s.pending),
                s.queued,
                s.running
            )
        });
        output.collect()
    }

    fn run_line(&mut self, verb: &str, words: &[&str]) -> String {
        match verb {
            "nodes" => self.nodes(words),
            "ghosts" | "sick" => self.devices(verb, words),
            "stale" => {
                let frame = self.fleet.capacity.clusters.get_mut(&cluster(words[0])).unwrap();
                (frame.fresh, frame.age_ms) = (false, 12_000);
                String::new()
            }
            "catchup" => {
                self.fleet.catch_up(&self.state, words[0]);
                String::new()
            }
            "frame" => {
                let frame = self.fleet.capacity.clusters.get_mut(&cluster(words[0])).unwrap();
                frame.watermark = CommandNumber(number(words[1]));
                for (name, gpus) in words[2..].iter().map(|word| word.split_once('=').unwrap()) {
                    let node = frame.nodes.iter_mut().find(|n| n.name.as_str() == name).unwrap();
                    let held = node.total.gpus() - number::<u64>(gpus);
                    node.free = node.total.saturating_sub(&resources(held * 8, held * 64, held));
                }
                String::new()
            }
            "at" => {
                self.now = number(words[0]);
                String::new()
            }
            "plan" => {
                let output = self.propose(words);
                output + &self.commit()
            }
            "propose" => self.propose(words),
            "commit" => self.commit(),
            "forget" if words.is_empty() => {
                self.memory = plan::PlannerMemory::default();
                String::new()
            }
            // The leader stores its planner's memory. After this time in ms, another one takes over
            // with it.
            "successor" => {
                let (term, memory) = (self.state.term, self.memory.news(&self.state.memory));
                let written = memory.map(|memory| self.apply(&Command::Remember { term, memory: Box::new(memory) }));
                self.now += number::<u64>(words[0]);
                let opened = self.apply(&Command::BeginTerm { term: Term(term.0 + 1) });
                self.memory = self.state.memory.taken_up(UnixMs(self.now), plan::RECLAIM_AFTER_MS);
                written.unwrap_or_default() + &opened
            }
            "backup" => {
                self.backup = self.state.clone();
                String::new()
            }
            "restore" => {
                self.state = self.backup.clone().restored().unwrap();
                (self.index, self.memory) = (self.state.applied.0, plan::PlannerMemory::default());
                String::new()
            }
            "why" => self.why(words[0]),
            "forecast" => self.forecast(words[0]),
            "whatif" => self.whatif(words),
            "warn" => plan::warnings(&self.state, &self.fleet.capacity, &spec_of(words)).join("\n"),
            "show" => self.show(words[0]),
            "pools" => self.pools(),
            "zone" => {
                let frame = self.fleet.capacity.clusters.get_mut(&cluster(words[0])).unwrap();
                let nodes = frame.nodes.iter_mut().filter(|n| words[2..].contains(&n.name.as_str()));
                nodes.for_each(|n| n.zone = Some(Zone::new(words[1]).unwrap()));
                String::new()
            }
            "busy" => {
                let frame = self.fleet.capacity.clusters.get_mut(&cluster(words[0])).unwrap();
                let node = frame.nodes.iter_mut().find(|n| n.name.as_str() == words[1]).unwrap();
                node.activity_percent = Some(number(words[2]));
                String::new()
            }
            "active" => {
                let frame = self.fleet.capacity.clusters.get_mut(&cluster(words[0])).unwrap();
                let node = frame.nodes.iter_mut().find(|n| n.name.as_str() == words[1]).unwrap();
                node.held_activity = Some(words[2]).filter(|w| *w != "-").map(number);
                String::new()
            }
            "outstanding" => {
                let orders = self.state.outstanding(&cluster(words[0]));
                orders.iter().map(|(n, o)| format!("{n}: {}\n", self.order(o))).collect()
            }
            _ => {
                let command = self.command(verb, words);
                self.apply(&command)
            }
        }
    }

    fn command(&self, verb: &str, words: &[&str]) -> Command {
        match verb {
            "level" => Command::RaiseLevel { to: Level(number(words[0])) },
            "epoch" => Command::BeginTerm { term: Term(number(words[0])) },
            "submit" => Command::Submit { key: key(words[0]), uid: uid(words[0]), spec: spec_of(&words[1..]).into() },
            "steal" => Command::Submit { key: key(words[0]), uid: Uid(1), spec: spec_of(&words[1..]).into() },
            "report" => Command::Report { cluster: cluster(words[0]), report: parse_report(words[1]) },
            "lose" => Command::LoseCluster { cluster: cluster(words[0]) },
            "cancel" => match option(words, "by") {
                Some(user) => Command::CancelBy {
                    key: key(words[0]),
                    user: user.to_owned(),
                    is_immediate: words.contains(&"now"),
                },
                None => Command::Cancel { key: key(words[0]) },
            },
            "cordon" | "drain" | "uncordon" | "remove" => cordoning(verb, words),
            "expire" => Command::Expire { key: key(words[0]), uid: uid(words[0]) },
            "delete" => Command::Delete { key: key(words[0]) },
            "resume" => Command::Resume { key: key(words[0]), uid: uid(words[0]) },
            "forget" => {
                let (name, attempt) = words[0].split_once('/').unwrap();
                let attempt = AttemptId { workload: uid(name), number: AttemptNumber(number(attempt)) };
                Command::Forget { key: key(name), attempt, reason: words[1..].join(" ") }
            }
            "fence" => {
                let (name, attempt) = words[0].split_once('/').unwrap();
                let term = option(words, "epoch").map_or(self.state.term, |term| Term(number(term)));
                let attempt = AttemptNumber(number(attempt));
                Command::Fence(Box::new(Fence { term, key: key(name), uid: uid(name), attempt }))
            }
            "join" => self.join(words),
            "pool" => {
                Command::SetPool { name: pool(words[0]), spec: Box::new(pool_of(&words[1..])), expect: Expect::Any }
            }
            "data" => {
                let spec = Box::new(data_of(&words[1..]));
                Command::SetData { name: DataName::new(words[0]).unwrap(), spec, expect: Expect::Any }
            }
            "token-key" => {
                let key = option(words, "key").map(|n| PublicKey { x: [number(n); 32], y: [0; 32] });
                Command::SetTokenKey { replica: ReplicaId(number(words[0])), key }
            }
            "drop-data" => Command::DeleteData { name: DataName::new(words[0]).unwrap() },
            "drop-pool" => Command::DeletePool { name: pool(words[0]) },
            "owner" => {
                let spec = OwnershipSpec {
                    pool: option(words, "pool").map(pool),
                    parent: option(words, "parent").map(|o| Namespace::new(o).unwrap()),
                };
                Command::SetOwnershipRule { owner: Namespace::new(words[0]).unwrap(), spec, expect: Expect::Any }
            }
            "drop-owner" => Command::DeleteOwnershipRule { owner: Namespace::new(words[0]).unwrap() },
            _ => panic!("{verb:?} is not a command"),
        }
    }

    fn join(&self, words: &[&str]) -> Command {
        let mut info = info(words[0], option(words, "region").unwrap_or("eu-west"));
        (info.fences, info.secrets) = (!words.contains(&"unfenced"), !words.contains(&"no-secrets"));
        if let Some(only) = option(words, "only") {
            info.frameworks.retain(|f: &Framework| f.to_string() == only);
        }
        for (sku, milli) in words.iter().filter_map(|w| w.strip_prefix("price=")?.split_once(':')) {
            info.prices.push(price(sku, number(milli)));
        }
        Command::Join {
            info,
            incarnation: Incarnation(option(words, "life").map_or(1, number)),
            last_command: CommandNumber(option(words, "last").map_or(0, number)),
            attempts: words[1..].iter().filter(|w| w.contains('/')).map(|w| parse_report(w)).collect(),
        }
    }

    fn nodes(&mut self, words: &[&str]) -> String {
        let mut nodes = vec![];
        for pair in words[1..].chunks(2) {
            let (count, gpus) = pair[0].split_once('x').unwrap();
            // `2x8/4`: each of the 8 GPUs is allocated in 4 parts. `2x8/1`: only whole GPUs are.
            let (gpus, parts) = gpus.split_once('/').map_or((gpus, None), |(gpus, parts)| (gpus, Some(parts)));
            let sharing = match parts {
                None => Sharing::Any,
                Some("1") => Sharing::Whole,
                Some(parts) => Sharing::Parts(number(parts)),
            };
            let (count, gpus): (u64, u64) = (number(count), number(gpus));
            let sku = Some(pair[1]).filter(|s| *s != "-");
            let total = if gpus == 0 { resources(32, 128, 0) } else { resources(gpus * 8 + 4, gpus * 64 + 32, gpus) };
            for _ in 0..count {
                let name = format!("n{}", nodes.len());
                nodes.push(NodeCapacity { sharing, ..node(&name, sku, total) });
            }
        }
        self.fleet.set(words[0], nodes);
        String::new()
    }

    fn devices(&mut self, verb: &str, words: &[&str]) -> String {
        let frame = self.fleet.capacity.clusters.get_mut(&cluster(words[0])).unwrap();
        let node = frame.nodes.iter_mut().find(|n| n.name.as_str() == words[1]).unwrap();
        let count: u16 = number(words[2]);
        *(if verb == "sick" { &mut node.sick } else { &mut node.ghosts }) = count;
        node.free.gpu_milli -= u64::from(count) * 1000;
        String::new()
    }

    pub fn apply(&mut self, command: &Command) -> String {
        self.index += 1;
        let applied = self.state.apply(LogIndex(self.index), command, UnixMs(self.now));
        self.describe(&applied)
    }

    fn describe(&self, applied: &Applied) -> String {
        let mut output = match &applied.outcome {
            Ok(Outcome::Submitted { existed: true, .. }) => "ok: exists already\n".into(),
            Ok(Outcome::Ended { phase, .. }) => format!("ok: {phase}\n"),
            Ok(_) => "ok\n".into(),
            Err(refusal) => format!("error: {refusal}\n"),
        };
        for effect in &applied.effects {
            let line = match effect {
                Effect::Command { cluster, number, order } => format!("-> {cluster} #{number}: {}", self.order(order)),
                Effect::ReportCommitted { cluster, attempt, revision } => {
                    format!("-> {cluster}: report {revision} on {} committed", self.attempt(*attempt))
                }
            };
            writeln!(output, "{line}").unwrap();
        }
        for key in &applied.changed.workloads {
            match self.state.workload(key) {
                Some(w) => writeln!(output, "{} is {}", key.name, w.phase).unwrap(),
                None => writeln!(output, "{} is gone", key.name).unwrap(),
            }
        }
        output
    }

    /// Shows an attempt with the name of its workload, if that still exists.
    fn attempt(&self, id: AttemptId) -> String {
        let name = self.state.by_uid.get(&id.workload).map_or_else(|| "?".into(), |k| k.name.to_string());
        format!("{name}/{}", id.number)
    }

    fn order(&self, order: &Order) -> String {
        match order {
            Order::Launch(l) => format!("launch {}", self.attempt(l.attempt)),
            Order::Resize(r) => {
                let groups: Vec<String> = r.placement.iter().map(placement).collect();
                format!("resize {} to {}", self.attempt(r.attempt), groups.join("; "))
            }
            Order::Stop(s) => format!("stop {} ({:?}, {} ms)", self.attempt(s.attempt), s.cause, s.grace_ms),
        }
    }

    fn propose(&mut self, words: &[&str]) -> String {
        let limit = option(words, "limit").map_or(100, number);
        let mut plan = plan::plan_on(&self.state, &self.fleet.capacity, &self.memory, UnixMs(self.now), limit);
        let mut output = String::new();
        for b in &plan.bindings {
            let groups: Vec<String> = b.placement.iter().map(placement).collect();
            writeln!(output, "{}/{} to {}: {}", b.key.name, b.attempt, b.cluster, groups.join("; ")).unwrap();
        }
        for key in self.state.waiting() {
            if let Some(waiting) = plan.waiting.get(&self.state.workloads[key].uid) {
                writeln!(output, "{} {waiting}", key.name).unwrap();
            }
        }
        for p in &plan.preemptions {
            let victims: Vec<String> = p.victims.iter().map(|v| format!("{}/{}", v.key.name, v.attempt)).collect();
            let gives = |s: &Shrink| {
                let groups: Vec<String> = s.members.iter().map(placement).collect();
                format!("{}/{} ({})", s.key.name, s.attempt, groups.join("; "))
            };
            let all: Vec<String> = p.shrinks.iter().map(gives).chain(victims).collect();
            writeln!(output, "{} preempts {}", p.by.name, all.join(", ")).unwrap();
        }
        for g in &plan.growths {
            let groups: Vec<String> = g.members.iter().map(placement).collect();
            writeln!(output, "{}/{} grows by {}", g.key.name, g.attempt, groups.join("; ")).unwrap();
        }
        for end in &plan.idle {
            writeln!(output, "{}/{} is ended as idle since {}", end.key.name, end.attempt, end.since).unwrap();
        }
        for end in &plan.drains {
            writeln!(output, "{}/{} is ended, because {} is drained", end.key.name, end.attempt, end.cluster).unwrap();
        }
        for (key, _) in &plan.expirations {
            writeln!(output, "the record of {} expires", key.name).unwrap();
        }
        self.drains = std::mem::take(&mut plan.drains);
        self.preemptions = std::mem::take(&mut plan.preemptions);
        self.expirations = std::mem::take(&mut plan.expirations);
        self.idle = std::mem::take(&mut plan.idle);
        self.growths = std::mem::take(&mut plan.growths);
        self.memory = plan.memory;
        self.proposed = plan.bindings;
        output
    }

    fn commit(&mut self) -> String {
        let binds = std::mem::take(&mut self.proposed).into_iter().map(|b| Command::Bind(Box::new(b)));
        let drains = std::mem::take(&mut self.drains).into_iter().map(|end| Command::EndDrained(Box::new(end)));
        let preemptions = std::mem::take(&mut self.preemptions).into_iter().map(|p| Command::Preempt(Box::new(p)));
        let expirations =
            std::mem::take(&mut self.expirations).into_iter().map(|(key, uid)| Command::Expire { key, uid });
        let idle = std::mem::take(&mut self.idle).into_iter().map(|end| Command::EndIdle(Box::new(end)));
        let grows = std::mem::take(&mut self.growths).into_iter().map(|g| Command::Grow(Box::new(g)));
        let commands: Vec<Command> =
            binds.chain(drains).chain(preemptions).chain(idle).chain(expirations).chain(grows).collect();
        commands.iter().map(|c| self.apply(c)).collect()
    }

    fn why(&self, name: &str) -> String {
        let why = plan::explain(&self.state, &self.fleet.capacity, &self.memory, UnixMs(self.now), &key(name));
        let Some(why) = why else { return "no such workload".into() };
        let mut output = format!("{}: {}\n", why.phase, why.summary);
        for candidate in why.decision.iter().flat_map(|d| &d.candidates) {
            writeln!(output, "considered {candidate}").unwrap();
        }
        if let Some(omitted) = why.decision.as_ref().and_then(|d| d.omitted) {
            writeln!(output, "{omitted}").unwrap();
        }
        if let Some(avoided) = why.decision.as_ref().and_then(|d| d.despite) {
            writeln!(output, "an exception, because {avoided}").unwrap();
        }
        why.cures.iter().for_each(|c| writeln!(output, "you can {c}").unwrap());
        output
    }

    fn show(&self, name: &str) -> String {
        let Some(w) = self.state.workload(&key(name)) else { return "no such workload".into() };
        w.timeline.iter().map(|m| format!("{} {}: {}\n", m.at, m.phase, m.what)).collect()
    }
}

fn placement(group: &protocol::control::GroupPlacement) -> String {
    let nodes: Vec<String> = group.nodes.iter().map(|n| format!("{} on {}", n.members, n.node)).collect();
    let sku = group.sku.as_ref().map(|s| format!(" [{s}]")).unwrap_or_default();
    format!("{}{sku} {}", group.group, nodes.join(" + "))
}
