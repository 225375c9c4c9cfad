//! A cluster and its agent. Frames and reports take different times, so either can show an end first.

use std::collections::{BTreeMap, VecDeque};

use engine::State;
use engine::capacity::{ClusterCapacity, NodeCapacity};
use engine::state::{Attempt, Workload};
use protocol::control::{AttemptReport, AttemptState, GroupPlacement, Resized};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, ClusterName, CommandNumber, NodeName, Uid, UnixMs};
use protocol::placement::{add, beyond};
use protocol::resources::Resources;

use super::oracle::unsaved_part;
use crate::support::frame;

/// The delays between the parts of the system.
#[derive(Debug, Clone, Copy, Default)]
pub struct Lags {
    pub frame_ms: u64,
    pub report_ms: u64,
    /// From the start of a plan until its commands are applied.
    pub plan_ms: u64,
    /// How long a review takes. `None` if each plan is a full pass.
    pub review_ms: Option<u64>,
}

/// The behaviour of a job's processes.
#[derive(Debug, Clone, Copy)]
pub struct Program {
    /// How long an attempt takes to succeed, if it ever does.
    pub runs_ms: Option<u64>,
    /// How long members take to exit when they are stopped.
    pub exits_ms: u64,
}

#[derive(Default)]
struct Process {
    members: Vec<GroupPlacement>,
    /// The members that each resize has stopped, with its time.
    leaving: Vec<(UnixMs, Vec<GroupPlacement>)>,
    revision: u64,
    resized_by: CommandNumber,
    has_ended: bool,
    /// Its members are held until the leader knows of the failure.
    is_evicted: bool,
}

impl Program {
    /// Returns the program of a job's next or live attempt, which continues from the last checkpoint.
    pub fn resumed(self, workload: &Workload) -> Self {
        Self { runs_ms: self.runs_ms.map(|ms| unsaved_part(workload, ms)), ..self }
    }
}

impl Process {
    fn holds(&self) -> impl Iterator<Item = &GroupPlacement> {
        self.members.iter().chain(self.leaving.iter().flat_map(|(_, members)| members))
    }

    /// Follows the orders for an attempt, and returns what there is to report.
    fn advance(&mut self, attempt: &Attempt, program: Program, now_ms: u64) -> Option<(AttemptState, Option<Resized>)> {
        if self.has_ended {
            return None;
        }
        if self.is_evicted {
            self.has_ended = true;
            let class = FailureClass::Infrastructure;
            return Some((AttemptState::Failed { class, message: "a pod was evicted".into(), exit_code: None }, None));
        }
        let has_exited = |since: UnixMs| now_ms >= since.0 + program.exits_ms;
        let is_stopped = attempt.stopping.as_ref().is_some_and(|stopping| has_exited(stopping.at));
        if is_stopped || program.runs_ms.is_some_and(|ms| now_ms >= attempt.bound_at.0 + ms) {
            self.has_ended = true;
            self.members.clear();
            self.leaving.clear();
            return Some((if is_stopped { AttemptState::Stopped } else { AttemptState::Succeeded }, None));
        }
        let resize = attempt.resize.as_ref().filter(|resize| resize.number > self.resized_by);
        if let Some(resize) = resize {
            self.leaving.push((resize.at, beyond(&self.members, &attempt.placement)));
        }
        let departures =
            self.leaving.extract_if(.., |(since, members)| members.is_empty() || has_exited(*since)).count();
        if self.revision > 0 && resize.is_none() && departures == 0 {
            return None;
        }
        self.members.clone_from(&attempt.placement);
        self.resized_by = attempt.sized_by();
        let mut leaving = vec![];
        self.leaving.iter().for_each(|(_, members)| add(&mut leaving, members));
        let resized = attempt.resize.as_ref().map(|resize| Resized {
            number: resize.number,
            settled: leaving.is_empty(),
            missing: vec![],
            leaving,
        });
        Some((AttemptState::Running, resized))
    }
}

pub struct Agent {
    pub cluster: ClusterName,
    nodes: Vec<NodeCapacity>,
    lags: Lags,
    processes: BTreeMap<AttemptId, Process>,
    sequence: u64,
    watermark: CommandNumber,
    /// Messages on their way, with their times of arrival.
    frames: VecDeque<(u64, ClusterCapacity)>,
    reports: VecDeque<(u64, AttemptReport)>,
}

impl Agent {
    pub fn new(cluster: ClusterName, nodes: Vec<NodeCapacity>, lags: Lags) -> Self {
        Self {
            cluster,
            frames: [(0, frame(nodes.clone()))].into(),
            nodes,
            lags,
            processes: BTreeMap::new(),
            sequence: 1,
            watermark: CommandNumber(0),
            reports: VecDeque::new(),
        }
    }

    pub fn advance(&mut self, state: &State, programs: &BTreeMap<Uid, Program>, now_ms: u64) {
        let sent = self.reports.len();
        for workload in state.workloads() {
            if let Some(attempt) = workload.live_attempt().filter(|attempt| attempt.cluster == self.cluster) {
                self.advance_attempt(workload, attempt, programs[&workload.uid].resumed(workload), now_ms);
            }
        }
        let is_live = |id: &AttemptId| {
            state
                .workload_by_uid(id.workload)
                .and_then(Workload::live_attempt)
                .is_some_and(|live| live.number == id.number)
        };
        let released = self.processes.extract_if(.., |id, process| process.is_evicted && !is_live(id)).count();
        let watermark = state.clusters[&self.cluster].last_command;
        if self.reports.len() > sent || released > 0 || watermark > self.watermark {
            self.watermark = watermark;
            self.sequence += 1;
            let frame = ClusterCapacity { sequence: self.sequence, watermark, ..frame(self.measure()) };
            self.frames.push_back((now_ms + self.lags.frame_ms, frame));
        }
    }

    /// Ends an attempt by an infrastructure failure, if it runs here.
    pub fn evict(&mut self, attempt: AttemptId) {
        if let Some(process) = self.processes.get_mut(&attempt).filter(|process| !process.has_ended) {
            process.is_evicted = true;
        }
    }

    /// Removes a node, and ends the attempts on it.
    pub fn lose(&mut self, node: &NodeName) {
        self.nodes.retain(|other| other.name != *node);
        for process in self.processes.values_mut() {
            let is_hit = process.holds().flat_map(|group| &group.nodes).any(|share| share.node == *node);
            process.is_evicted |= is_hit;
        }
    }

    fn advance_attempt(&mut self, workload: &Workload, attempt: &Attempt, program: Program, now_ms: u64) {
        let id = workload.attempt_id(attempt.number);
        let process = self.processes.entry(id).or_default();
        let Some((state, resized)) = process.advance(attempt, program, now_ms) else { return };
        process.revision += 1;
        let revision = process.revision;
        let report = AttemptReport {
            attempt: id,
            revision,
            state,
            resized,
            landed: vec![],
            at: UnixMs(now_ms),
            progress: None,
            object: None,
            additions: Default::default(),
        };
        self.reports.push_back((now_ms + self.lags.report_ms, report));
    }

    fn measure(&self) -> Vec<NodeCapacity> {
        let mut used: BTreeMap<&NodeName, Resources> = BTreeMap::new();
        for group in self.processes.values().flat_map(Process::holds) {
            for share in &group.nodes {
                *used.entry(&share.node).or_default() += group.each.times(share.members.into());
            }
        }
        let measured = |node: &NodeCapacity| {
            let used = used.get(&node.name).copied().unwrap_or_default();
            assert!(used.fits_in(&node.total), "{} was reused before its holder was gone", node.name);
            NodeCapacity { free: node.total.saturating_sub(&used), ..node.clone() }
        };
        self.nodes.iter().map(measured).collect()
    }

    /// Returns the newest frame and all reports that have arrived.
    pub fn receive(&mut self, now_ms: u64) -> (Option<ClusterCapacity>, Vec<AttemptReport>) {
        (arrived(&mut self.frames, now_ms).pop(), arrived(&mut self.reports, now_ms))
    }
}

fn arrived<T>(messages: &mut VecDeque<(u64, T)>, now_ms: u64) -> Vec<T> {
    let count = messages.partition_point(|(at_ms, _)| *at_ms <= now_ms);
    messages.drain(..count).map(|(_, message)| message).collect()
}
