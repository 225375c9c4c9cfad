//! The end of faults. In half of the simulations everything is repaired. In the others a replica or
//! a cluster stays dead, because a restart can cure what would otherwise never end. All work must
//! be completed in either case: the operator removes a dead cluster once its machines are off, and
//! cancels what the remaining ones are too small for.

use coordinator::raft::Store;
use coordinator::raft::store::VoterStatus;
use engine::lifecycle::Phase;
use engine::plan::explain_workload;
use engine::state::reasons::{Shortfall, WaitCause};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::ClusterName;

use super::clients::ClientAction;
use super::clock::SECOND;
use super::facts::Fact;
use super::federation::Simulation;
use super::planted;
use super::process::{AGENTS, Process, REPLICAS, guarded};
use super::queue::SimulationEvent;
use super::runtime::failed;

/// The time until the machines of a dead cluster are switched off. Attempts with a fence have ended
/// by then, and their workloads have continued elsewhere.
const SWITCHED_OFF_US: u64 = 12 * SECOND;

impl Simulation {
    /// Ends all faults.
    pub(super) fn calm_down(&mut self) {
        self.calm = true;
        planted::take_rare_paths(None);
        self.judge.record_fact(self.now_us, &Fact::Calm);
        self.net.heal_all();
        self.mend_machines();
        if self.dice.calm.chance(500) {
            self.leave_some_dead();
        }
        for process in Process::all() {
            if self.dead.contains(&process) {
                continue;
            }
            let machine = self.machine_mut(process);
            machine.disk.disarm();
            machine.dies_after_sending = None;
            machine.dies_at_order = None;
            let (life, paused) = (machine.life, machine.paused);
            if paused {
                self.resume(process, life);
            }
            if self.is_down(process) {
                self.restart(process);
            }
        }
        self.queue.add(self.now_us + SECOND, SimulationEvent::Look);
    }

    fn leave_some_dead(&mut self) {
        let (replica, agent) = (self.dice.calm.index(REPLICAS + 1), self.dice.calm.index(AGENTS + 1));
        if replica < REPLICAS && (0..REPLICAS).all(|other| other == replica || self.is_voter(other)) {
            self.dead.insert(Process::Replica(replica));
        }
        if agent < AGENTS {
            self.dead.insert(Process::Agent(agent));
            self.queue.add(self.now_us + SWITCHED_OFF_US, SimulationEvent::SwitchOff { cluster: agent });
        }
        for process in self.dead.clone() {
            let what = format!("{process} is dead for good");
            self.judge.record_fact(self.now_us, &Fact::Fault { what });
            if !self.is_down(process) {
                self.crash(process, "for good");
            }
        }
    }

    /// Returns true if a replica has everything that it may have confirmed.
    fn is_voter(&self, replica: usize) -> bool {
        let process = &self.replicas[replica];
        if process.machine.has_old_disk {
            return false;
        }
        let status = match &process.core {
            Some(core) => Some(core.driver().store().voter_status()),
            None => {
                let (disk, id) = (process.machine.disk.copy(), process.id);
                let opened = guarded(move || Store::open(disk, id).ok().map(|store| store.voter_status()));
                opened.ok().flatten()
            }
        };
        status == Some(VoterStatus::Voter)
    }

    /// Ends everything that runs in a dead cluster.
    pub(super) fn switch_off(&mut self, cluster: usize) {
        let gone: AttemptState = failed(FailureClass::Infrastructure, "its machine is switched off");
        for attempt in self.runtimes[cluster].vanish() {
            self.judge.record_fact(self.now_us, &Fact::Gone { cluster, attempt, state: &gone });
        }
        self.switched_off.insert(self.agents[cluster].config.cluster.name.clone());
    }

    /// Returns true if the agent of this cluster is dead for good.
    pub(super) fn is_dead(&self, cluster: &ClusterName) -> bool {
        let place = self.agents.iter().position(|agent| agent.config.cluster.name == *cluster);
        place.is_some_and(|place| self.dead.contains(&Process::Agent(place)))
    }

    /// Lets the operator declare that a switched-off cluster is lost for good.
    pub(super) fn operator_removes_dead(&mut self, replica: usize) {
        let Some(core) = self.replicas[replica].core.as_ref() else { return };
        let known = self.switched_off.iter().find(|cluster| core.state().clusters.contains_key(*cluster));
        if let Some(cluster) = known.cloned() {
            self.begin(ClientAction::Remove { cluster, lost_for_good: true }, None);
        }
    }

    /// Lets the operator cancel what is too large for its pool since a dead cluster has left the
    /// fleet. Nothing else may run or take up quota any more, so the pool never gets a larger part.
    pub(super) fn operator_cancels_too_large(&mut self, replica: usize) {
        if self.switched_off.is_empty() {
            return;
        }
        let process = &mut self.replicas[replica];
        let now = process.machine.clock.now(self.now_us);
        let Some(core) = process.core.as_mut() else { return };
        let too_large = core.view(now, |view| {
            let is_idle = view.status.leads() && view.state.workloads().all(|w| w.live_attempt().is_none());
            let has_removed = self.switched_off.iter().all(|cluster| !view.state.clusters.contains_key(cluster));
            let mut queued = view.state.workloads().filter(|w| is_idle && has_removed && w.phase == Phase::Queued);
            let found = queued.find(|w| {
                let told = explain_workload(view.state, view.capacity, view.memory, view.now, w);
                let cause = told.waiting.map(|waiting| waiting.cause);
                matches!(cause, Some(WaitCause::Quota(Shortfall { held: 0, kept: 0, .. })))
            });
            found.map(|w| w.task.as_ref().map_or(w.uid, |task| task.parent_uid))
        });
        let job = too_large.and_then(|uid| self.clients.jobs.iter().position(|job| job.uid == uid));
        if let Some(job) = job {
            self.begin(ClientAction::End { job, delete: false }, None);
        }
    }
}
