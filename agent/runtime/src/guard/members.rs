//! Members that are added and removed while their attempt runs: the ones that were started, are
//! being ended, or are gone. A member is gone once its main process is reaped and none of its known
//! descendants and no process with its mark is left. Names are never reused, so a removed member
//! can't be started again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::notice::Notice;
use super::plan::{Plan, Process, Resize, Role};
use super::sweep;

/// A member that is being ended.
struct EndingMember {
    /// Its processes that are known to be alive.
    pids: BTreeSet<i32>,
    notice: Notice,
}

/// The members of an attempt.
#[derive(Default)]
pub(super) struct Members {
    started: BTreeSet<String>,
    leaving: BTreeMap<String, EndingMember>,
    gone: BTreeSet<String>,
}

impl Members {
    /// Returns the members of the plan.
    pub(super) fn of(plan: &Plan) -> Self {
        Self { started: plan.processes.iter().map(|p| p.name.clone()).collect(), ..Self::default() }
    }

    /// Returns all members that are gone.
    pub(super) fn gone(&self) -> Vec<String> {
        self.gone.iter().cloned().collect()
    }

    /// Returns true if a member is being ended.
    pub(super) fn is_any_leaving(&self) -> bool {
        !self.leaving.is_empty()
    }

    /// Marks a member as gone, or as failed to start.
    pub(super) fn is_gone(&mut self, name: &str) {
        self.leaving.remove(name);
        self.gone.insert(name.to_owned());
    }

    /// Returns the processes that an order starts: each name once, and none that is to be removed.
    pub(super) fn start(&mut self, order: &Resize) -> Vec<Process> {
        let new = order.start.iter().filter(|p| !order.end.contains(&p.name) && self.started.insert(p.name.clone()));
        new.cloned().collect()
    }

    /// Starts to end the removed members. One that was never started counts as gone and can't be
    /// started later.
    pub(super) fn end(&mut self, attempt: &str, running: &BTreeMap<i32, Process>, order: &Resize) {
        for name in &order.end {
            if self.started.insert(name.clone()) {
                self.gone.insert(name.clone());
            }
            if self.gone.contains(name) || self.leaving.contains_key(name) {
                continue;
            }
            self.leave(attempt, running, name, Duration::from_millis(order.grace_ms));
        }
    }

    fn leave(&mut self, attempt: &str, running: &BTreeMap<i32, Process>, name: &str, grace: Duration) {
        let main = running.iter().filter(|(_, p)| p.name == *name).map(|(pid, _)| *pid).collect();
        let mut pids = sweep::with_descendants(main);
        pids.extend(sweep::of_member(attempt, name));
        self.leaving.insert(name.to_owned(), EndingMember { pids, notice: Notice::new(grace) });
    }

    /// Returns true if the end of this process only concerns its member: the member was to be
    /// removed, or the attempt can continue without it.
    pub(super) fn ends_alone(&mut self, attempt: &str, process: &Process) -> bool {
        if process.role == Role::Extra && !self.leaving.contains_key(&process.name) {
            // Ends the remaining processes of the member at once.
            self.leave(attempt, &BTreeMap::new(), &process.name, Duration::ZERO);
        }
        self.leaving.contains_key(&process.name)
    }

    /// Continues to end members. Returns true if one is gone now.
    pub(super) fn advance(&mut self, attempt: &str, running: &BTreeMap<i32, Process>) -> bool {
        let mut over = vec![];
        for (name, leaving) in &mut self.leaving {
            if leaving.notice.is_waiting() {
                continue;
            }
            leaving.pids = sweep::with_descendants(std::mem::take(&mut leaving.pids));
            if leaving.pids.is_empty() {
                // Processes that detached from the process tree before it was read still have the
                // member's mark.
                leaving.pids = sweep::of_member(attempt, name);
            }
            if leaving.pids.is_empty() && running.values().all(|p| p.name != *name) {
                over.push(name.clone());
            } else {
                leaving.notice.advance(|| leaving.pids.clone());
            }
        }
        over.iter().for_each(|name| self.is_gone(name));
        !over.is_empty()
    }
}
