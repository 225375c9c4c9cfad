//! Coordinator replicas: the real core, driver and log store on a simulated disk. As in production,
//! inputs that arrive close together are processed in one step, and the outputs of a step are sent
//! once it is durable, apart from a leader's entries.

use std::collections::{BTreeMap, VecDeque};

use coordinator::handle::Release;
use coordinator::raft::driver::Limits;
use coordinator::raft::wire::{HardState, RaftEntry};
use coordinator::raft::{Driver, DriverConfig, ElectionTimeout, SimDisk, Store};
use coordinator::replica::{Input, Output, PeerFrame, Replica, RequestId, Settings, archived, commands_of};
use engine::commands::Binding;
use protocol::ids::{LogIndex, ReplicaId, Term, UnixMs};

use super::clients::{Answer, ClientAction};
use super::clock::{MS, SECOND};
use super::facts::Fact;
use super::federation::Simulation;
use super::judge::Digest;
use super::planted::plant_on_disk;
use super::process::{Machine, Process, REPLICAS, guarded};
use super::queue::SimulationEvent;
use super::settings::{ReplicaSettings, SPEED};
use super::upgrades::{as_release, is_too_old};

/// State hashes are compared at indexes that are multiples of this.
const HASH_EVERY: u64 = 3;
/// The time that a deposed leader plans ahead. It exceeds every backoff.
const AN_HOUR_MS: u64 = 3_600_000;

/// An input that waits for a replica.
pub(crate) enum ReplicaInbox {
    Input(Input),
    /// A client's operation.
    Ask(u64),
}

/// The process of a replica.
pub(crate) struct ReplicaProcess {
    pub id: ReplicaId,
    pub machine: Machine,
    pub core: Option<Replica>,
    settings: Settings,
    limits: Limits,
    election_seed: u64,
    flush_planned: bool,
    /// The inputs that arrived during a pause.
    pub inbox: VecDeque<ReplicaInbox>,
    requests: BTreeMap<RequestId, u64>,
    next_request: u64,
    seen: ReportedFacts,
}

/// The facts that the judge already has about the running process.
#[derive(Default)]
struct ReportedFacts {
    committed: u64,
    applied: u64,
    led: Option<Term>,
    leading_term: Option<Term>,
    hard: Option<HardState>,
}

/// A placement that a leader would have proposed in its term with enough free capacity.
pub(crate) struct HeldBinding {
    term: Term,
    binding: Binding,
}

/// Returns a hash of a whole log entry.
pub(crate) fn entry_digest(entry: &RaftEntry) -> u64 {
    let mut digest = Digest::default();
    digest.number(entry.term);
    digest.bytes(&entry.data);
    digest.bytes(&entry.context);
    digest.0
}

impl ReplicaProcess {
    pub fn new(place: usize, machine: Machine, election_seed: u64, chosen: &ReplicaSettings) -> Self {
        let id = ReplicaId(place as u64 + 1);
        let mut process = Self {
            id,
            machine,
            core: None,
            settings: Settings {
                snapshot_every: chosen.snapshot_every,
                keep_entries: chosen.keep_entries,
                chunk_bytes: chosen.chunk_bytes,
                // Each replica has another size. All fill up many times in a run.
                wal_bytes: 8192 << place,
                min_batch: 2,
                reclaim_after_ms: chosen.reclaim_after_ms,
                kept_ended: chosen.kept_ended,
                small_fleet: chosen.small_fleet,
                lease_ms: chosen.lease_ms,
                fence_speed: SPEED,
                ..Settings::new(id, 0)
            },
            // One replica keeps no applied entries in memory, one a few, and one all.
            limits: Limits { max_cached_bytes: [0, 1_000, u64::MAX][place % 3], ..chosen.limits },
            election_seed,
            flush_planned: false,
            inbox: VecDeque::new(),
            requests: BTreeMap::new(),
            next_request: 0,
            seen: ReportedFacts::default(),
        };
        process.new_disk();
        process
    }

    /// Returns the archived workloads whose records are missing or wrong.
    pub fn missing_records(&self) -> Vec<String> {
        let Some(core) = &self.core else { return vec![] };
        let all = core.state().archive.all();
        let numbers: Vec<u64> = all.values().map(|archived| archived.number).collect();
        let records = match archived(&core.driver().store().archive_reader(), &numbers) {
            Ok(records) => records,
            Err(cause) => return vec![cause.to_string()],
        };
        let missing = all.iter().zip(records).filter(|((key, archived), record)| {
            // The record of an earlier run may have been written before a rerun took its name.
            record.as_ref().is_none_or(|workload| {
                let is_earlier_run = key.to_string().starts_with(&format!("{}-run", workload.key));
                workload.uid != archived.uid || !(workload.key == **key || is_earlier_run)
            })
        });
        missing.map(|((key, _), _)| key.to_string()).collect()
    }

    /// Returns its release.
    pub fn release(&self) -> &Release {
        &self.settings.release
    }

    /// Sets the release for its next start.
    pub fn set_release(&mut self, release: Release) {
        self.settings.release = release;
    }

    /// Replaces the disk by an empty one for its next start.
    pub fn new_disk(&mut self) {
        self.machine.disk = SimDisk::new();
        Store::format(self.machine.disk.clone(), self.id).expect("an empty simulated disk can be formatted");
        self.machine.has_old_disk = false;
        plant_on_disk(Process::Replica(self.id.0 as usize - 1), &self.machine.disk);
    }

    /// Ends the process.
    pub fn die(&mut self) {
        self.machine.disk.crash();
        let core = self.core.take();
        // redb closes the database when it is dropped. That fails on a dead disk, which doesn't
        // matter.
        let _ = guarded(move || drop(core));
        self.flush_planned = false;
        self.inbox.clear();
        self.requests.clear();
        self.seen = ReportedFacts::default();
    }

    fn driver_config(&self) -> DriverConfig {
        let voters = (1..=REPLICAS as u64).map(ReplicaId).collect();
        DriverConfig {
            election_timeout: ElectionTimeout::Seeded(self.election_seed),
            limits: self.limits,
            ..DriverConfig::new(self.id, voters)
        }
    }

    /// Opens the store and starts the core. Returns what was on the disk.
    fn open(&mut self) -> Result<(HardState, u64), String> {
        let (id, config) = (self.id, self.driver_config());
        // This number distinguishes the runs of a process. In production it is random.
        let settings = Settings { boot: self.machine.life, ..self.settings.clone() };
        let disk = self.machine.disk.clone();
        let level = settings.release.level;
        let open = move || -> Result<_, String> {
            let store = Store::open(disk, id).map_err(|e| e.to_string())?;
            let found = (store.hard_state(), store.last());
            let driver = Driver::open(config, store).map_err(|e| e.to_string())?;
            let core = Replica::open(settings, driver).map_err(|e| e.to_string())?;
            Ok((core, found))
        };
        let (core, found) = guarded(|| as_release(level, open)).and_then(|opened| opened)?;
        self.core = Some(core);
        Ok(found)
    }
}

impl Simulation {
    /// Starts a replica. Returns false if its disk failed meanwhile.
    pub(super) fn start_replica(&mut self, replica: usize) -> bool {
        let process = Process::Replica(replica);
        match self.replicas[replica].open() {
            Ok((hard, last)) => {
                self.judge.record_fact(self.now_us, &Fact::Reopened { replica, hard, last });
                true
            }
            Err(_) if self.replicas[replica].machine.disk.has_crashed() || self.disk_has_failed(process) => false,
            Err(cause) if is_too_old(&cause) => {
                self.replace_too_old(replica);
                false
            }
            Err(_) if self.replace_old_disk(process) => false,
            Err(cause) => {
                self.judge.record_fact(self.now_us, &Fact::Died { process, cause });
                false
            }
        }
    }

    /// Delivers an input now, or after the process has resumed.
    pub(super) fn replica_takes(&mut self, replica: usize, input: ReplicaInbox) {
        let process = &mut self.replicas[replica];
        if process.core.is_none() {
            if let ReplicaInbox::Ask(operation) = input {
                self.answer(operation, Answer::Unreachable);
            }
            return;
        }
        if process.machine.paused {
            process.inbox.push_back(input);
            return;
        }
        let input = match input {
            ReplicaInbox::Input(input) => input,
            ReplicaInbox::Ask(operation) => {
                let Some(command) = self.clients.command_of(operation) else { return };
                process.next_request += 1;
                let request = RequestId(process.next_request);
                process.requests.insert(request, operation);
                match command {
                    Some(command) => Input::Propose(request, command),
                    None => Input::Read(request),
                }
            }
        };
        let (now, level) = (process.machine.clock.now(self.now_us), process.release().level);
        let Some(core) = process.core.as_mut() else { return };
        match guarded(|| as_release(level, || core.handle(now, input))) {
            Ok(Ok(())) => {
                self.went_on(Process::Replica(replica));
                self.plan_flush(replica);
            }
            Ok(Err(fatal)) => self.dies(Process::Replica(replica), fatal.to_string()),
            Err(panic) => self.dies(Process::Replica(replica), panic),
        }
    }

    fn plan_flush(&mut self, replica: usize) {
        let process = &mut self.replicas[replica];
        if !process.flush_planned {
            process.flush_planned = true;
            let slow = match self.dice.disk.chance(10) {
                _ if self.now_us < process.machine.slow_until_us => SECOND,
                true => 50 * MS,
                false => MS,
            };
            let at = self.now_us + self.dice.disk.between(50, slow);
            self.queue.add(at, SimulationEvent::Flush { replica, life: process.machine.life });
        }
    }

    pub(super) fn flush(&mut self, replica: usize, life: u64) {
        let process = &mut self.replicas[replica];
        if process.machine.life != life || process.machine.paused {
            process.flush_planned &= process.machine.life != life;
            return;
        }
        process.flush_planned = false;
        let (now, level) = (process.machine.clock.now(self.now_us), process.release().level);
        let Some(core) = process.core.as_mut() else { return };
        let mut sent = Vec::new();
        match guarded(|| as_release(level, || core.flush_sending(now, &mut |to, frame| sent.push((to, frame))))) {
            Ok(Ok(outputs)) => {
                self.went_on(Process::Replica(replica));
                self.look_at(replica);
                let sent = sent.into_iter().map(|(to, frame)| Output::Peer(to, frame));
                self.carry_out_replica(replica, sent.chain(outputs).collect());
            }
            Ok(Err(fatal)) => {
                // Followers may get entries that never reached their leader's disk.
                sent.into_iter().for_each(|(to, frame)| self.send_peer(replica, to.0 as usize - 1, frame));
                self.dies(Process::Replica(replica), fatal.to_string());
            }
            Err(panic) => self.dies(Process::Replica(replica), panic),
        }
    }

    /// Reports new facts about a replica to the judge.
    fn look_at(&mut self, replica: usize) {
        let process = &mut self.replicas[replica];
        let (Some(core), seen, at) = (process.core.as_ref(), &mut process.seen, self.now_us) else { return };
        let (status, store) = (core.status(), core.driver().store());
        let hard = store.hard_state();
        if seen.hard != Some(hard) {
            seen.hard = Some(hard);
            self.judge.record_fact(at, &Fact::Durable { replica, hard });
        }
        let term = status.term;
        if status.leads() && seen.led != Some(term) {
            seen.led = Some(term);
            self.judge.record_fact(at, &Fact::Elected { replica, term: term.0, store });
        }
        let commit = core.driver().commit_index();
        if commit > seen.committed {
            for entry in store.log(seen.committed + 1, commit + 1) {
                let (index, term, digest) = (entry.index, entry.term, entry_digest(&entry));
                self.judge.record_fact(at, &Fact::Committed { replica, index, term, digest });
                if let Some((commands, proposed)) = commands_of(&entry.data) {
                    let fact = Fact::Entry { index: LogIndex(index), at: proposed, commands: &commands };
                    self.judge.record_fact(at, &fact);
                }
            }
            seen.committed = commit;
        }
        let applied = core.state().applied.0;
        if applied != seen.applied {
            seen.applied = applied;
            if applied.is_multiple_of(HASH_EVERY) {
                let hash = core.state_hash();
                self.judge.record_fact(at, &Fact::Hash { replica, index: applied, hash });
            }
        }
        let leading_term = core.leading_term();
        let begins = leading_term.is_some() && leading_term != seen.leading_term;
        seen.leading_term = leading_term;
        if begins && let Some(held) = self.held_binding.take_if(|held| Some(held.term) < leading_term) {
            self.begin(ClientAction::Late(Box::new(held.binding)), Some(replica));
        }
    }

    fn carry_out_replica(&mut self, replica: usize, outputs: Vec<Output>) {
        let life = self.replicas[replica].machine.life;
        for output in outputs {
            if self.replicas[replica].machine.life != life || self.dies_before_output(Process::Replica(replica)) {
                return;
            }
            match output {
                Output::Peer(to, frame) => self.send_peer(replica, to.0 as usize - 1, frame),
                Output::Agent(session, message) => self.send_down(session, message),
                Output::CloseAgent(session, _) => {
                    self.queue.add(self.now_us, SimulationEvent::Closed { link: session.0, at_agent: false });
                }
                Output::Proposed(request, result) => {
                    if let Some(operation) = self.replicas[replica].requests.remove(&request) {
                        self.answer(operation, Answer::Proposed(result));
                    }
                }
                Output::ReadReady(request, result) => self.read_ready(replica, request, result.is_ok()),
                Output::Encode(encoding) => {
                    let at = self.now_us + self.dice.disk.between(0, 300 * MS);
                    self.queue.add(at, SimulationEvent::Own { replica, life, input: Input::Encoded(encoding.run()) });
                }
                Output::Plan(request) => {
                    let level = self.replicas[replica].release().level;
                    // The state often changes before the proposals of a review arrive.
                    let usual = if request.is_review() { 300 * MS } else { 10 * MS };
                    match guarded(|| as_release(level, || request.run())) {
                        Ok(plan) => {
                            let longest = if self.dice.disk.chance(20) { SECOND } else { usual };
                            let at = self.now_us + self.dice.disk.between(0, longest);
                            let input = Input::Planned(Box::new(plan));
                            self.queue.add(at, SimulationEvent::Own { replica, life, input });
                        }
                        Err(panic) => self.dies(Process::Replica(replica), panic),
                    }
                }
                Output::Changed(changes) => {
                    let Some(core) = self.replicas[replica].core.as_ref() else { return };
                    for change in changes.iter() {
                        let fact = Fact::Applied { state: core.state(), changed: &change.changed.workloads };
                        self.judge.record_fact(self.now_us, &fact);
                    }
                }
            }
        }
    }

    fn read_ready(&mut self, replica: usize, request: RequestId, served: bool) {
        let Some(operation) = self.replicas[replica].requests.remove(&request) else { return };
        if !served {
            return self.answer(operation, Answer::ReadFailed);
        }
        // A read must include everything that was acknowledged before its first try, which may have
        // been long ago.
        let since_us = self.clients.operations.get(&operation).map(|operation| operation.since_us);
        if let (Some(core), Some(since_us)) = (self.replicas[replica].core.as_ref(), since_us) {
            self.judge.record_fact(self.now_us, &Fact::Read { since_us, state: core.state() });
        }
        self.answer(operation, Answer::ReadServed);
    }

    fn send_peer(&mut self, from: usize, to: usize, frame: PeerFrame) {
        if let PeerFrame::Raft(message) = &frame {
            self.judge.record_fact(self.now_us, &Fact::Says { replica: from, message });
        }
        let delays = self.net.copies(Process::Replica(from), Process::Replica(to), &mut self.dice.network);
        let (life, peer) = (self.replicas[from].machine.life, ReplicaId(to as u64 + 1));
        if frame.is_snapshot_part() {
            self.copying_breaks(from, to);
        } else if delays.is_empty() && self.dice.network.chance(100) {
            let input = Input::PeerUnreachable(peer);
            self.queue.add(self.now_us + 5 * MS, SimulationEvent::Own { replica: from, life, input });
        }
        for delay in delays {
            self.queue.add(self.now_us + delay, SimulationEvent::Peer { from, to, frame: frame.clone() });
        }
    }

    /// Records a placement that the leader's planner would make if all capacity were free, for a
    /// deposed leader to propose too late.
    pub(super) fn hold_binding(&mut self) {
        let leader =
            self.replicas.iter_mut().find(|r| r.core.as_ref().is_some_and(|core| core.leading_term().is_some()));
        let Some(process) = leader else { return };
        let now = process.machine.clock.now(self.now_us);
        let Some(core) = process.core.as_mut() else { return };
        let planned = core.view(now, |view| {
            let mut capacity = view.capacity.clone();
            for cluster in capacity.clusters.values_mut() {
                cluster.fresh = true;
                cluster.nodes.iter_mut().for_each(|node| node.free = node.total);
            }
            let at = UnixMs(view.state.now.0 + AN_HOUR_MS);
            engine::plan::plan(view.state, &capacity, at, 8).bindings.pop().map(|b| (view.state.term, b))
        });
        if let Some((term, binding)) = planned {
            self.held_binding = Some(HeldBinding { term, binding });
        }
    }
}
