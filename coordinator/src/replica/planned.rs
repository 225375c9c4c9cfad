//! Tracks the commands of a plan.

use engine::commands::{Command, ScaleStep};
use protocol::ids::{ClusterName, PoolName, Term, Uid};

/// A command of a plan. The next plan waits until it is committed or lost, because it must see its
/// effect: nothing else checks that capacity is not allocated twice.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PlannedCommand {
    Bind(Term, Uid),
    Preempt(Term, Uid),
    Grow(Term, Uid),
    EndIdle(Term, Uid),
    Expire(Uid),
    TimeOut(Uid),
    Tick(Uid),
    Archive,
    ReviewBudgets,
    GrantCredit(Term, PoolName),
    EndDrained(Term, Uid),
    NodesGone(ClusterName),
    /// It is true for the opening of a scale-up, which may follow the end of another in one plan.
    Scale(Term, Uid, bool),
}

/// Returns how the planner tracks a command. `None` if no plan contains such commands. The match
/// lists all commands, so that a new one can't be forgotten.
pub(super) fn planned(command: &Command) -> Option<PlannedCommand> {
    match command {
        Command::Bind(binding) => Some(PlannedCommand::Bind(binding.term, binding.uid)),
        Command::Preempt(preemption) => Some(PlannedCommand::Preempt(preemption.term, preemption.by_uid)),
        Command::Grow(growth) => Some(PlannedCommand::Grow(growth.term, growth.uid)),
        Command::EndIdle(end) => Some(PlannedCommand::EndIdle(end.term, end.uid)),
        Command::Expire { uid, .. } => Some(PlannedCommand::Expire(*uid)),
        Command::TimeOut { uid, .. } => Some(PlannedCommand::TimeOut(*uid)),
        Command::Tick(tick) => Some(PlannedCommand::Tick(tick.uid)),
        Command::Archive { .. } => Some(PlannedCommand::Archive),
        Command::ReviewBudgets => Some(PlannedCommand::ReviewBudgets),
        Command::GrantCredit(raising) => Some(PlannedCommand::GrantCredit(raising.term, raising.pool.clone())),
        Command::EndDrained(end) => Some(PlannedCommand::EndDrained(end.term, end.uid)),
        Command::NodesGone { cluster, .. } => Some(PlannedCommand::NodesGone(cluster.clone())),
        Command::Scale(scale) => {
            Some(PlannedCommand::Scale(scale.term, scale.uid, matches!(scale.step, ScaleStep::Open(_))))
        }
        Command::BeginTerm { .. }
        | Command::Submit { .. }
        | Command::SubmitList { .. }
        | Command::Reschedule(_)
        | Command::Revise(_)
        | Command::SetObject { .. }
        | Command::CompleteDriver { .. }
        | Command::SetKind { .. }
        | Command::SetRuntime { .. }
        | Command::Join { .. }
        | Command::Report { .. }
        | Command::LoseCluster { .. }
        | Command::Cancel { .. }
        | Command::CancelBy { .. }
        | Command::As { .. }
        | Command::SetBinding { .. }
        | Command::DeleteBinding { .. }
        | Command::CreateToken { .. }
        | Command::RevokeToken { .. }
        | Command::TokensUsed { .. }
        | Command::WithMetadata { .. }
        | Command::InPlaceOf { .. }
        | Command::WithReason { .. }
        | Command::Edit(_)
        | Command::SetHold { .. }
        | Command::LabelCluster { .. }
        | Command::SetRetention { .. }
        | Command::LiftQuarantine { .. }
        | Command::ResetBalances { .. }
        | Command::Delete { .. }
        | Command::Forget { .. }
        | Command::SetPool { .. }
        | Command::DeletePool { .. }
        | Command::SetOwnershipRule { .. }
        | Command::DeleteOwnershipRule { .. }
        | Command::SetData { .. }
        | Command::DeleteData { .. }
        | Command::Cordon { .. }
        | Command::CordonNode { .. }
        | Command::RemoveCluster { .. }
        | Command::Fence(_)
        | Command::SetTokenKey { .. }
        | Command::DeleteExactly { .. }
        | Command::Remember { .. }
        | Command::RaiseLevel { .. }
        | Command::Resume { .. }
        | Command::Rerun { .. }
        | Command::CancelTasks { .. }
        | Command::Revoke { .. } => None,
        #[cfg(feature = "planted")]
        Command::Rehearse { .. } => None,
    }
}
