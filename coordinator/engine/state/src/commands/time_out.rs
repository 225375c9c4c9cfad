//! Ends a workload that has exceeded its time limit or its deadline. It fails without a retry, unless its attempt has
//! succeeded before the stop reaches it. The planner proposes this, and the log's own time decides.

use protocol::control::StopCause;
use protocol::ids::{Uid, WorkloadKey};

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::lifecycle::LifecycleEvent;
use crate::state::TimelineEvent;

impl CommandContext<'_> {
    pub(super) fn time_out(&mut self, key: &WorkloadKey, uid: Uid) -> Result<Outcome, Refusal> {
        let workload = self.state.workload(key).filter(|workload| workload.uid == uid);
        let workload = workload.ok_or_else(|| Refusal::NoWorkload { key: key.clone() })?;
        let due = workload.times_out_at().filter(|(at, _)| *at <= self.now);
        let (_, limit) = due.ok_or_else(|| Refusal::NotOutOfTime { key: key.clone() })?;
        let event = TimelineEvent::TimedOut { limit, length: workload.length_of(limit).unwrap_or_default() };
        let is_live = workload.live_attempt().is_some();
        let is_parent = workload.tasks.is_some();
        self.change(key, |workload, _| workload.exceed(limit));
        if is_parent {
            self.change(key, |parent, now| parent.remember(event, now));
            self.fail_tasks(key);
        } else if is_live {
            self.request_end(key, StopCause::TimeLimit, LifecycleEvent::TimeOut, event);
        } else {
            self.change(key, |workload, now| {
                workload.not_before = None;
                workload.enter(LifecycleEvent::TimeOut, event, now);
            });
        }
        Ok(Outcome::Done)
    }
}
