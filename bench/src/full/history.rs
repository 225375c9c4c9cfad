//! What the agents' runtimes saw during `bench full`, and the figures that follow from it.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use protocol::ids::NodeName;

use super::{GRACE, SLACK};

/// One attempt of a job.
pub struct Run {
    pub job: usize,
    /// The node of each of its GPUs.
    gpus: Vec<NodeName>,
    pub started: Instant,
    /// When it was told to stop.
    pub preempted: Option<Instant>,
    pub ended: Option<Instant>,
    /// The number of GPUs that it has freed and that are still idle.
    idle_gpus: usize,
    /// The longest time for which one of the others was idle.
    longest_idle: Duration,
}

/// What became of a preemption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Used,
    /// The preemptor did not start in time.
    NotBound,
    /// It started in time on other nodes, with the quota that a backfill of its own pool returned.
    UsedQuota,
    /// It started in time on other nodes, from which a job moved to the victim's.
    UsedForMove,
    /// It started on none of the victim's nodes.
    BoundElsewhere,
}

/// All attempts, which are named by their index.
#[derive(Default)]
pub struct History {
    pub runs: Vec<Run>,
    pub allocated_gpus: usize,
    by_job: HashMap<usize, Vec<usize>>,
    /// The last run on each idle GPU of a node. GPUs are interchangeable, so the longest idle counts as used first.
    idle: HashMap<NodeName, VecDeque<usize>>,
}

impl History {
    /// Records a start, and returns its run.
    pub fn start(&mut self, job: usize, gpus: Vec<NodeName>, at: Instant) -> usize {
        let earlier: Vec<usize> = gpus.iter().filter_map(|node| self.idle.get_mut(node)?.pop_front()).collect();
        // Free GPUs are rightly kept for a gang during the grace period of its victims.
        let victims = earlier.iter().filter_map(|run| self.runs[*run].preempted.zip(self.runs[*run].ended));
        let last_victim = victims.max();
        for run in earlier {
            let run = &mut self.runs[run];
            let freed = run.ended.unwrap_or(at);
            let kept = last_victim.map_or(Duration::ZERO, |(stopped, exited)| exited - stopped.max(freed));
            run.idle_gpus -= 1;
            run.longest_idle = run.longest_idle.max((at - freed).saturating_sub(kept));
        }
        let run = self.runs.len();
        self.allocated_gpus += gpus.len();
        self.by_job.entry(job).or_default().push(run);
        self.runs.push(Run {
            job,
            gpus,
            started: at,
            preempted: None,
            ended: None,
            idle_gpus: 0,
            longest_idle: Duration::ZERO,
        });
        run
    }

    pub fn end(&mut self, index: usize, at: Instant) {
        let run = &mut self.runs[index];
        run.ended = Some(at);
        run.idle_gpus = run.gpus.len();
        self.allocated_gpus -= run.gpus.len();
        run.gpus.iter().for_each(|node| self.idle.entry(node.clone()).or_default().push_back(index));
    }

    fn runs_of(&self, job: usize) -> impl Iterator<Item = &Run> {
        self.by_job.get(&job).into_iter().flatten().map(|run| &self.runs[*run])
    }

    pub fn first_start(&self, job: usize) -> Option<Instant> {
        self.runs_of(job).next().map(|run| run.started)
    }

    /// Judges the preemption of a run for a job.
    pub fn verdict(&self, victim: usize, preemptor: usize) -> Verdict {
        let victim = &self.runs[victim];
        let is_in_time =
            |run: &&Run| victim.preempted.is_some_and(|at| (at..at + GRACE + SLACK).contains(&run.started));
        let Some(gang) = self.runs_of(preemptor).find(is_in_time) else { return Verdict::NotBound };
        let has_moved = |run: &Run| {
            run.preempted.is_some_and(|at| (at..at + GRACE + SLACK).contains(&gang.started))
                && run.shares_node(gang)
                && self.runs_of(run.job).filter(is_in_time).any(|next| next.shares_node(victim))
        };
        if gang.shares_node(victim) {
            Verdict::Used
        } else if self.runs.iter().any(has_moved) {
            Verdict::UsedForMove
        } else {
            Verdict::BoundElsewhere
        }
    }
}

impl Run {
    fn shares_node(&self, other: &Run) -> bool {
        self.gpus.iter().any(|node| other.gpus.contains(node))
    }

    /// Returns how long it took until all its GPUs were bound again, if it ended by itself in this phase. GPUs that
    /// are still idle count until `now`.
    pub fn freed_to_bound(&self, phase: &Range<Instant>, now: Instant) -> Option<Duration> {
        let ended = self.ended.filter(|at| self.preempted.is_none() && phase.contains(at))?;
        Some(if self.idle_gpus > 0 { now - ended } else { self.longest_idle })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn on(nodes: &[&str]) -> Vec<NodeName> {
        nodes.iter().map(|name| NodeName::new(name).unwrap()).collect()
    }

    #[test]
    fn idle_time_lasts_until_the_last_gpu_is_bound() {
        let zero = Instant::now();
        let phase = zero..zero + 60 * SECOND;
        let mut history = History::default();
        let run = history.start(0, on(&["a", "a"]), zero);
        history.end(run, zero);
        history.start(1, on(&["a"]), zero + SECOND);
        assert_eq!(history.runs[run].freed_to_bound(&phase, phase.end), Some(60 * SECOND));
        history.start(2, on(&["a"]), zero + 3 * SECOND);
        assert_eq!(history.runs[run].freed_to_bound(&phase, phase.end), Some(3 * SECOND));
    }

    #[test]
    fn only_the_grace_period_is_excused() {
        let zero = Instant::now();
        let phase = zero..zero + 60 * SECOND;
        let mut history = History::default();
        let run = history.start(0, on(&["a"]), zero);
        let victim = history.start(1, on(&["b"]), zero);
        history.end(run, zero);
        history.runs[victim].preempted = Some(zero + 10 * SECOND);
        history.end(victim, zero + 12 * SECOND);
        history.start(2, on(&["a", "b"]), zero + 13 * SECOND);
        assert_eq!(history.runs[run].freed_to_bound(&phase, phase.end), Some(11 * SECOND));
    }

    #[test]
    fn preemptor_must_use_the_node_in_time() {
        let zero = Instant::now();
        let mut history = History::default();
        let victim = history.start(0, on(&["a", "a"]), zero);
        history.runs[victim].preempted = Some(zero);
        history.start(1, on(&["a"]), zero + GRACE);
        history.start(2, on(&["b"]), zero + GRACE);
        history.start(3, on(&["a"]), zero + GRACE + SLACK);
        let verdicts = [1, 2, 3, 4].map(|job| history.verdict(victim, job));
        assert_eq!(verdicts, [Verdict::Used, Verdict::BoundElsewhere, Verdict::NotBound, Verdict::NotBound]);
    }

    #[test]
    fn victim_may_make_room_for_a_moved_job() {
        let zero = Instant::now();
        let mut history = History::default();
        let victims = [(0, "a"), (1, "b"), (2, "c")].map(|(job, node)| history.start(job, on(&[node]), zero - SECOND));
        victims.iter().for_each(|run| history.runs[*run].preempted = Some(zero));
        history.start(3, on(&["a"]), zero + GRACE);
        history.start(0, on(&["b"]), zero + GRACE);
        let verdicts = victims.map(|victim| history.verdict(victim, 3));
        assert_eq!(verdicts, [Verdict::Used, Verdict::UsedForMove, Verdict::BoundElsewhere]);
    }
}
