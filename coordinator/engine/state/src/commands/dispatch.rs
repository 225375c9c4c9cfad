//! Passes each command to its handler.

use std::sync::Arc;

use protocol::ids::{LogIndex, UnixMs};

use super::cancel::AfterEnd;
use super::context::CommandContext;
use super::submit::SentContents;
use super::{Applied, Command, Outcome, Refusal};
use crate::state::{State, prefetch};

impl State {
    /// Applies the committed command at `index`, which was proposed at time `at`.
    ///
    /// This is total and deterministic: equal states and commands give equal states. `at` only ever
    /// moves `now` forward.
    pub fn apply(&mut self, index: LogIndex, command: &Command, at: UnixMs) -> Applied {
        #[cfg(feature = "planted")]
        if let Some(bug) = protocol::planted::selected() {
            return crate::planted::apply(bug, self, index, command, at);
        }
        self.apply_command(index, command, at)
    }

    /// Changes the state like [`Self::apply`], but saves building the messages that only a leader sends.
    pub fn apply_without_effects(&mut self, index: LogIndex, command: &Command, at: UnixMs) -> Applied {
        #[cfg(feature = "planted")]
        if protocol::planted::selected().is_some() {
            return self.apply(index, command, at);
        }
        self.run(index, command, at, false)
    }

    /// Loads the workloads that these commands start or end into the CPU's cache, so that applying them is faster.
    /// Other reports are not worth a search: they follow soon after a binding.
    pub fn prefetch<'c>(&self, commands: impl Iterator<Item = &'c Command>) {
        let workload = |command: &Command| match command {
            Command::Bind(binding) => self.workload(&binding.key),
            Command::Report { report, .. } if report.state.is_final() => {
                self.workload(self.by_uid.get(&report.attempt.workload)?)
            }
            _ => None,
        };
        let workloads: Vec<_> = commands.filter_map(workload).collect();
        prefetch(workloads.iter().copied());
    }

    pub(crate) fn apply_command(&mut self, index: LogIndex, command: &Command, at: UnixMs) -> Applied {
        self.run(index, command, at, true)
    }

    fn run(&mut self, index: LogIndex, command: &Command, at: UnixMs, has_effects: bool) -> Applied {
        self.applied = index;
        self.now = self.now.max(at);
        self.sweep_contents();
        let mut context = CommandContext::new(self, index, has_effects);
        let outcome = context.apply(command);
        context.settle_parents();
        context.update_blocked();
        context.finish(outcome)
    }
}

impl CommandContext<'_> {
    pub(super) fn apply(&mut self, command: &Command) -> Result<Outcome, Refusal> {
        match command {
            Command::BeginTerm { term } => self.begin_term(*term),
            Command::Submit { key, uid, spec } => self.submit(key, *uid, Arc::clone(spec), &SentContents::new()),
            Command::SubmitList { items, atomic } => self.submit_list(items, *atomic),
            Command::Bind(binding) => self.bind(binding),
            Command::Join { info, incarnation, last_command, attempts } => {
                self.join(info, *incarnation, *last_command, attempts)
            }
            Command::Report { cluster, report } => self.report(cluster, report),
            Command::LoseCluster { cluster } => self.lose_cluster(cluster),
            Command::Cancel { key } => self.cancel(key, AfterEnd::KeepRecord),
            Command::CancelBy { key, user, is_immediate } => self.cancel_by(key, user, *is_immediate),
            Command::Delete { key } => self.cancel(key, AfterEnd::DeleteRecord),
            Command::Forget { key, attempt, reason } => self.forget(key, *attempt, reason),
            Command::Expire { key, uid } => self.expire(key, *uid),
            Command::Preempt(preemption) => self.preempt(preemption),
            Command::SetPool { name, spec, expect } => self.set_pool(name, spec, *expect),
            Command::DeletePool { name } => self.delete_pool(name),
            Command::SetOwnershipRule { owner, spec, expect } => self.set_ownership_rule(owner, spec, *expect),
            Command::DeleteOwnershipRule { owner } => self.delete_ownership_rule(owner),
            Command::EndIdle(end) => self.end_idle(end),
            Command::SetHold { key, uid, hold } => self.set_hold(key, *uid, *hold),
            Command::TimeOut { key, uid } => self.time_out(key, *uid),
            Command::Tick(tick) => self.tick(tick),
            Command::Reschedule(change) => self.reschedule(change),
            Command::Revise(change) => self.revise(change),
            Command::SetKind { name, spec, expect } => self.set_kind(name, spec, *expect),
            Command::SetRuntime { name, spec, expect } => self.set_runtime(name, spec, *expect),
            Command::SetObject { object, expect } => self.set_object(object, *expect),
            Command::CompleteDriver { key, uid, application } => self.complete_driver(key, *uid, application),
            Command::SetData { name, spec, expect } => self.set_data(name, spec, *expect),
            Command::DeleteData { name } => self.delete_data(name),
            Command::ResetBalances { pool } => self.reset_balances(pool),
            Command::Grow(growth) => self.grow(growth),
            Command::GrantCredit(grant) => self.grant_credit(grant),
            Command::Cordon { cluster, to } => self.cordon(cluster, to),
            Command::CordonNode { cluster, node, to } => self.cordon_node(cluster, node, to),
            Command::NodesGone { cluster, nodes } => self.nodes_gone(cluster, nodes),
            Command::Scale(scale) => self.scale(scale),
            Command::EndDrained(end) => self.end_drained(end),
            Command::RemoveCluster { cluster, reason, lost_for_good } => {
                self.remove_cluster(cluster, reason, *lost_for_good)
            }
            Command::Fence(fence) => self.fence(fence),
            Command::SetTokenKey { replica, key } => self.set_token_key(*replica, *key),
            Command::DeleteExactly { what, version } => self.delete_exactly(what, *version),
            Command::Remember { term, memory } => self.remember(*term, memory),
            Command::RaiseLevel { to } => self.raise_level(*to),
            #[cfg(feature = "planted")]
            Command::Rehearse { by } => self.rehearse(*by),
            Command::Archive { workloads } => self.archive(workloads),
            Command::Resume { key, uid } => self.resume(key, *uid),
            Command::Rerun { key, uid, indexes, request, changes } => {
                self.rerun(key, *uid, indexes.as_ref(), *request, changes.as_deref())
            }
            Command::InPlaceOf { earlier, metadata, command } => self.replace(*earlier, metadata, command),
            Command::WithReason { reason, command } => self.apply_with_reason(reason, command),
            Command::CancelTasks { key, uid, indexes, user, is_immediate } => {
                self.cancel_tasks(key, *uid, indexes, user, *is_immediate)
            }
            Command::Revoke { whose } => self.revoke(whose),
            Command::As { caller, command } => self.apply_as(caller, command),
            Command::SetBinding { name, spec, expect } => self.set_binding(name, spec, *expect),
            Command::DeleteBinding { name } => self.delete_binding(name),
            Command::CreateToken { name, hash, groups, expires_at } => {
                self.create_token(name, hash, groups, *expires_at)
            }
            Command::RevokeToken { name } => self.revoke_token(name),
            Command::TokensUsed { names } => self.tokens_used(names),
            Command::WithMetadata { metadata, command } => self.apply_with_metadata(metadata, command),
            Command::Edit(edit) => self.edit(edit),
            Command::LabelCluster { cluster, metadata, expect } => self.label_cluster(cluster, metadata, *expect),
            Command::LiftQuarantine { cluster, node } => self.lift_quarantine(cluster, node),
            Command::ReviewBudgets => {
                self.review_budgets(false);
                Ok(Outcome::Done)
            }
            Command::SetRetention { period } => {
                self.state.retention = *period;
                Ok(Outcome::Done)
            }
        }
    }
}
