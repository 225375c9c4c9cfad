//! Measures how long each wait of an attempt has lasted, and ends the attempt at its limit.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::control::AttemptState;
use tokio::time::Instant;

use super::waits::{Subject, Wait};
use crate::runtime::objects::failure::{failed, names_missing_object, on_node};
use crate::runtime::objects::pod_wait::{Blame, Limit, Patience};
use crate::runtime::settings::KubernetesSettings;

/// The longest wait with [`Patience::Brief`]. Somebody may be creating a missing Secret, or a sidecar may be uploading
/// the logs of a failed program.
const BRIEF_PATIENCE: Duration = Duration::from_secs(60);
/// The longest wait with [`Patience::Outage`].
const OUTAGE_PATIENCE: Duration = Duration::from_secs(7_200);
/// The longest time by which the Job controller delays a replacement.
const MAX_JOB_BACKOFF: Duration = Duration::from_secs(600);
/// How long a container has to stay up until its crash loop is over.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// The times of an attempt's waits. A wait starts anew when its patience changes, as when a pod gets its node.
#[derive(Default)]
pub(crate) struct WaitClock {
    waits: BTreeMap<(Subject, Option<Patience>), WaitTimes>,
}

struct WaitTimes {
    since: Instant,
    /// When a crash loop counts as over unless it is seen again.
    recovers_at: Option<Instant>,
}

impl WaitClock {
    /// Takes in the current waits.
    pub(crate) fn update(&mut self, waits: &[Wait], now: Instant) {
        let mut before = std::mem::take(&mut self.waits);
        before.retain(|_, times| times.recovers_at.is_none_or(|at| now < at));
        for wait in waits {
            let since = before.remove(&key(wait)).map_or(now, |times| times.since);
            let recovers_at = wait.limit.as_ref().filter(|limit| limit.is_loop).map(|_| now + RECOVERY_TIME);
            self.waits.insert(key(wait), WaitTimes { since, recovers_at });
        }
        self.waits.extend(before.into_iter().filter(|(_, times)| times.recovers_at.is_some()));
    }

    /// Returns how long a wait has lasted.
    pub(crate) fn age(&self, wait: &Wait, now: Instant) -> Duration {
        self.waits.get(&key(wait)).map_or(Duration::ZERO, |times| now.duration_since(times.since))
    }

    /// Returns the wait that reaches its limit first, and the time that it has left.
    pub(crate) fn next_overdue<'w>(
        &self,
        waits: &'w [Wait],
        settings: &KubernetesSettings,
        now: Instant,
    ) -> Option<(Overdue<'w>, Duration)> {
        let limited = waits.iter().filter_map(|wait| {
            let limit = wait.limit.as_ref()?;
            let patience = if is_missing_object(wait) { Patience::Brief } else { limit.patience };
            let after = duration_of(patience, settings);
            Some((Overdue { wait, limit, after }, after.saturating_sub(self.age(wait, now))))
        });
        limited.min_by_key(|(_, left)| *left)
    }
}

/// A wait at its limit.
pub(crate) struct Overdue<'w> {
    wait: &'w Wait,
    limit: &'w Limit,
    after: Duration,
}

impl Overdue<'_> {
    /// Returns true if a member's failure ends the attempt, which something else may have caused.
    pub(crate) fn is_member_failure(&self) -> bool {
        matches!(self.limit.blame, Blame::Member(_))
    }

    /// Returns the attempt's final state.
    pub(crate) fn failure(&self) -> AttemptState {
        let message = format!("was stuck for {} s: {}", self.after.as_secs(), self.wait.waiting_for);
        match &self.limit.blame {
            Blame::Member(failure) => failure.clone(),
            _ if is_missing_object(self.wait) => AttemptState::missing_object(&message),
            Blame::Class(class) => failed(*class, message),
            Blame::Node(node, kind) => on_node(Some(node), *kind, &format!("the attempt {message}")),
        }
    }
}

fn key(wait: &Wait) -> (Subject, Option<Patience>) {
    // Pulls that keep failing must not restart the time.
    let shared = |patience| if patience == Patience::RepeatedPull { Patience::Error } else { patience };
    (wait.subject.clone(), wait.patience().map(shared))
}

fn is_missing_object(wait: &Wait) -> bool {
    wait.patience() == Some(Patience::Error) && names_missing_object(&wait.waiting_for)
}

fn duration_of(patience: Patience, settings: &KubernetesSettings) -> Duration {
    match patience {
        Patience::PartialStart => settings.refusal_patience(),
        Patience::Brief => settings.start_patience.min(BRIEF_PATIENCE),
        Patience::Error => settings.start_patience,
        Patience::Controller => settings.controller_patience,
        Patience::BackOff => settings.controller_patience + MAX_JOB_BACKOFF,
        Patience::Pull | Patience::RepeatedPull => settings.pull_patience,
        Patience::Outage => OUTAGE_PATIENCE,
    }
}

#[cfg(test)]
mod tests {
    use protocol::errors::FailureClass;

    use super::*;

    /// Returns the age of a wait that is seen at these seconds, and is gone in between.
    fn age_after(is_loop: bool, seconds: &[u64]) -> u64 {
        let limit = Some(Limit { is_loop, ..Limit::with_class(Patience::Error, FailureClass::User) });
        let subject = Subject::Pod("p".into());
        let waits = [Wait { subject, group: "g".into(), waiting_for: String::new(), limit, is_start_only: false }];
        let start = Instant::now();
        let mut clock = WaitClock::default();
        let mut now = start;
        for second in seconds {
            clock.update(&[], now);
            now = start + Duration::from_secs(*second);
            clock.update(&waits, now);
        }
        clock.age(&waits[0], now).as_secs()
    }

    #[test]
    fn only_crash_loop_timer_survives_gaps() {
        assert_eq!(age_after(true, &[0, 50, 100]), 100);
        assert_eq!(age_after(true, &[0, 50, 111]), 0, "the container stayed up for a minute");
        assert_eq!(age_after(false, &[0, 1, 2]), 0);
    }
}
