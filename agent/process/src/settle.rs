//! Finishes attempts whose guard was killed or never started.
//!
//! This holds the guard's lock throughout, prevents a late guard from starting, ends the remaining
//! processes, and writes the outcome.

use std::io;
use std::time::Duration;

use agent_runtime::guard::record::{Ending, GuardRecord, Outcome};
use agent_runtime::guard::sweep::{self, SweepError};
use protocol::errors::FailureClass;

/// Time that killed processes may take to be gone.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason why an attempt can't be finished yet.
#[derive(Debug, thiserror::Error)]
pub enum SettleError {
    /// A guard has taken the lock.
    #[error("its guard is still alive")]
    GuardLives,
    /// A process doesn't end.
    #[error(transparent)]
    Left(#[from] SweepError),
    /// The record can't be read or written.
    #[error("its record: {0}")]
    Record(#[from] io::Error),
}

/// Ends the remaining processes of the attempt and makes its outcome durable: the one that is
/// already decided, or else `ending`, or else the one that follows from the record. Blocks.
pub fn settle(record: &GuardRecord, attempt: &str, ending: Option<Ending>) -> Result<Outcome, SettleError> {
    let _lock = record.try_lock()?.ok_or(SettleError::GuardLives)?;
    let decided = record.outcome()?;
    if let Some(outcome) = decided.as_ref().filter(|outcome| outcome.gone) {
        return Ok(outcome.clone());
    }
    // Read first, so that nothing is ended if the record is unreadable.
    let (plan, stop) = (record.plan()?, record.stop()?);
    record.revoke()?;
    let scratch = plan.map_or_else(|| vec![super::code::directory(record)], |plan| plan.scratch);
    let ended = sweep::end_leftovers(attempt, &scratch, KILL_TIMEOUT)?;
    let ending = match (decided, ending, stop) {
        (Some(outcome), ..) => outcome.ending,
        (None, Some(ending), _) => ending,
        (None, None, Some(stop)) => stop.why.ending(),
        (None, None, None) => Ending::Failed {
            class: FailureClass::Infrastructure,
            message: match record.started()? {
                Some(_) => {
                    format!("the process that supervises it was killed, and its {ended} remaining processes were ended")
                }
                None => "its agent or its supervising process was killed before it started".into(),
            },
            exit_code: None,
        },
    };
    GuardRecord::remove_scratch(&scratch);
    let outcome = Outcome { ending, gone: true, killed: false };
    record.decide(&outcome)?;
    Ok(outcome)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use agent_runtime::guard::record::{Stop, StopWhy};

    use super::*;

    #[test]
    fn settle_keeps_recorded_outcome() {
        let dir = tempfile::tempdir().unwrap();
        let record = GuardRecord::at(dir.path());
        record.decide(&Outcome { ending: Ending::Succeeded, gone: false, killed: false }).unwrap();
        record.order_stop(Stop { grace_ms: 0, why: StopWhy::Order }).unwrap();
        let outcome = settle(&record, "settle-test-1", None).unwrap();
        assert_eq!(outcome, Outcome { ending: Ending::Succeeded, gone: true, killed: false });
        assert!(record.is_revoked());
    }

    #[test]
    fn missing_outcome_is_failure_unless_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let record = GuardRecord::at(dir.path().join("a"));
        std::fs::create_dir(record.dir()).unwrap();
        record.order_stop(Stop { grace_ms: 0, why: StopWhy::Order }).unwrap();
        assert_eq!(settle(&record, "settle-test-2", None).unwrap().ending, Ending::Stopped);
        let record = GuardRecord::at(dir.path().join("b"));
        std::fs::create_dir(record.dir()).unwrap();
        let ending = settle(&record, "settle-test-3", None).unwrap().ending;
        assert!(matches!(ending, Ending::Failed { class: FailureClass::Infrastructure, .. }), "{ending:?}");
    }

    #[test]
    fn settle_rejects_newer_record() {
        for (name, text) in [
            ("outcome.json", r#"{"ending": {"result": "moved"}, "gone": true}"#),
            ("stop.json", r#"{"grace_ms": 1, "why": "later"}"#),
            ("plan.json", r#"{"critical": ["containers"], "containers": []}"#),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let record = GuardRecord::at(dir.path());
            std::fs::write(record.path(name), text).unwrap();
            let Err(SettleError::Record(cause)) = settle(&record, "settle-test-5", None) else { panic!("{name}") };
            assert_eq!((cause.kind(), record.is_revoked()), (io::ErrorKind::InvalidData, false), "{cause}");
        }
    }

    #[test]
    fn settle_fails_while_guard_is_alive() {
        let dir = tempfile::tempdir().unwrap();
        let record = GuardRecord::at(dir.path());
        let _guard = record.try_lock().unwrap().unwrap();
        assert!(matches!(settle(&record, "settle-test-4", None), Err(SettleError::GuardLives)));
        assert!(!record.is_revoked());
    }
}
