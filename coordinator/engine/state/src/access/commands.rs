//! The rights that each command of a user needs.

use protocol::access::{BindingSpec, Role};
use protocol::ids::{BindingName, Namespace, WorkloadKey};
use protocol::pool::PoolPath;

use super::{Caller, Rights, Target};
use crate::commands::{Command, DeletionTarget, Refusal};
use crate::state::State;

impl State {
    /// Checks that a caller may send a command. The workloads of submissions are checked one by one later.
    pub(crate) fn authorize(&self, caller: &Caller, rights: &Rights, command: &Command) -> Result<(), Refusal> {
        if self.access.is_revoked(caller) {
            return Err(Refusal::Forbidden { why: format!("token {} was revoked", caller.user.name) });
        }
        let of_all = |action: &str, role: Role| rights.check(action, role, Target::Everything, &self.pools);
        let of_owner = |owner: &Namespace| {
            rights.check("change this ownership rule", Role::Admin, Target::Workload(owner, None), &self.pools)
        };
        let in_namespace =
            |namespace| rights.check("change this object", Role::Submitter, Target::PartOf(namespace), &self.pools);
        match command.action() {
            Command::Submit { .. } | Command::SubmitList { .. } => Ok(()),
            Command::Cancel { key } | Command::CancelBy { key, .. } | Command::CancelTasks { key, .. } => {
                self.check_workload(rights, "cancel this workload", Role::Submitter, key)
            }
            Command::Delete { key } | Command::DeleteExactly { what: DeletionTarget::Workload { key, .. }, .. } => {
                self.check_workload(rights, "delete this workload", Role::Submitter, key)
            }
            Command::SetHold { key, .. } => {
                self.check_workload(rights, "hold or release this workload", Role::Submitter, key)
            }
            Command::Edit(edit) => {
                self.check_workload(rights, "change this workload", Role::Submitter, &edit.key)?;
                let named = self.workload(&edit.key).map(|workload| &workload.spec.pool);
                match edit.fields.as_ref().filter(|fields| named != Some(&fields.pool)) {
                    Some(fields) => self.check_submission(rights, &edit.key, fields.pool.as_ref()),
                    None => Ok(()),
                }
            }
            Command::Reschedule(change) => {
                self.check_workload(rights, "change this schedule", Role::Submitter, &change.key)?;
                self.check_submission(rights, &change.key, change.spec.pool.as_ref())
            }
            Command::Revise(change) => {
                self.check_workload(rights, "change this workload", Role::Submitter, &change.key)?;
                let pool = self.workload(&change.key).map(|workload| workload.pool.clone().into());
                self.check_submission(rights, &change.key, change.fields.pool.as_ref().or(pool.as_ref()))
            }
            Command::CompleteDriver { key, .. } => {
                self.check_workload(rights, "change this workload", Role::Submitter, key)
            }
            // The pool of the object is checked later.
            Command::SetObject { object, .. } => in_namespace(&object.namespace),
            Command::DeleteExactly { what: DeletionTarget::Object { namespace, .. }, .. } => in_namespace(namespace),
            Command::Forget { key, .. } => self.check_workload(rights, "forget this attempt", Role::Operator, key),
            Command::Resume { key, .. } => self.check_workload(rights, "resume this workload", Role::Operator, key),
            Command::Rerun { key, .. } => self.check_workload(rights, "rerun these tasks", Role::Submitter, key),
            Command::SetPool { name, spec, .. } => rights.check_pool(name, Some(spec), &self.pools),
            Command::DeletePool { name } | Command::DeleteExactly { what: DeletionTarget::Pool(name), .. } => {
                rights.check_pool(name, None, &self.pools)
            }
            // A reset of a pool that is ahead takes from all others.
            Command::ResetBalances { .. } => of_all("reset balances", Role::Admin),
            Command::SetOwnershipRule { owner, .. }
            | Command::DeleteOwnershipRule { owner }
            | Command::DeleteExactly { what: DeletionTarget::OwnershipRule(owner), .. } => of_owner(owner),
            Command::SetData { .. }
            | Command::DeleteData { .. }
            | Command::DeleteExactly { what: DeletionTarget::Data(_), .. } => {
                of_all("change data locations", Role::Operator)
            }
            Command::Cordon { .. }
            | Command::CordonNode { .. }
            | Command::RemoveCluster { .. }
            | Command::LabelCluster { .. }
            | Command::LiftQuarantine { .. } => of_all("change clusters", Role::Operator),
            Command::SetBinding { name, spec, .. } => self.check_binding(rights, name, Some(spec)),
            Command::DeleteBinding { name } | Command::DeleteExactly { what: DeletionTarget::Binding(name), .. } => {
                self.check_binding(rights, name, None)
            }
            Command::CreateToken { .. } => rights.check("create tokens", Role::Viewer, Target::Shared, &self.pools),
            Command::RevokeToken { name } if self.access.tokens.get(name).is_none_or(|token| token.is_of(caller)) => {
                Ok(())
            }
            Command::RevokeToken { .. } => of_all("revoke the tokens of others", Role::Admin),
            _ => of_all("administer the coordinators", Role::Admin),
        }
    }

    /// Checks a role for a workload. One that the caller may not see is reported like a missing one.
    ///
    /// # Errors
    /// The caller lacks the role, or there is no such workload.
    pub fn check_workload(&self, rights: &Rights, action: &str, role: Role, key: &WorkloadKey) -> Result<(), Refusal> {
        rights.check(action, role, Target::PartOf(&key.namespace), &self.pools)?;
        let target = self.find(key).map(|record| Target::Workload(&key.namespace, record.pool()));
        match target.filter(|target| rights.allow(Role::Viewer, *target, &self.pools)) {
            Some(target) => rights.check(action, role, target, &self.pools),
            None => Err(Refusal::NoWorkload { key: key.clone() }),
        }
    }

    /// Checks that a caller may submit a workload, and that its name reveals none that the caller may not see.
    pub(crate) fn check_submission(
        &self,
        rights: &Rights,
        key: &WorkloadKey,
        pool: Option<&PoolPath>,
    ) -> Result<(), Refusal> {
        let pool = pool.map_or_else(|| self.pools.pool_of_owner(&key.namespace), |path| path.name().clone());
        rights.check(
            "submit this workload",
            Role::Submitter,
            Target::Workload(&key.namespace, Some(&pool)),
            &self.pools,
        )?;
        match self.find(key) {
            Some(other) if !rights.allow(Role::Viewer, Target::Workload(&key.namespace, other.pool()), &self.pools) => {
                Err(Refusal::Exists { what: "a workload with this name".into() })
            }
            _ => Ok(()),
        }
    }

    /// Checks that a caller administers everything to which a binding applies, before and after the change.
    fn check_binding(&self, rights: &Rights, name: &BindingName, new: Option<&BindingSpec>) -> Result<(), Refusal> {
        let action = format!("change binding {name}");
        let current = self.access.bindings.get(name).map(|binding| Target::ScopeOf(&binding.spec));
        if current.is_some_and(|scope| !rights.allow(Role::Admin, scope, &self.pools)) {
            // Its scope is not the caller's to know.
            return rights.check(&action, Role::Admin, Target::Everything, &self.pools);
        }
        rights.check(&action, Role::Admin, new.map_or(Target::Shared, Target::ScopeOf), &self.pools)
    }
}
