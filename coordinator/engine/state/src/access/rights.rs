//! The rights of one caller, and the binding that a refused action would need.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::access::{BindingSpec, Principal, Role};
use protocol::budget::Budget;
use protocol::ids::{Namespace, PoolName};
use protocol::pool::PoolSpec;

use super::min_run_time::{Lengthening, lengthening};
use super::{Access, AccessBinding, Caller};
use crate::commands::Refusal;
use crate::state::pools::Pools;

/// The object of an action.
#[derive(Debug, Clone, Copy)]
pub enum Target<'a> {
    /// Data that all tenants share, such as capacity. Any binding matches.
    Shared,
    /// The whole federation.
    Everything,
    /// A workload. Without a pool, only bindings for all pools match.
    Workload(&'a Namespace, Option<&'a PoolName>),
    /// Some workloads of a namespace, in whichever pool.
    PartOf(&'a Namespace),
    /// A pool, with the workloads of all namespaces in it.
    Pool(&'a PoolName),
    /// Everything to which a binding applies.
    ScopeOf(&'a BindingSpec),
}

/// The bindings of a caller. A token needs those of its creators too.
#[derive(Debug, Clone)]
pub struct Rights(Vec<(Principal, Vec<Arc<AccessBinding>>)>);

impl Access {
    /// Returns the rights that a caller has now.
    pub fn rights(&self, caller: &Caller) -> Rights {
        let bindings =
            |user: &Principal| self.bindings_of(user).filter_map(|name| self.bindings.get(name).cloned()).collect();
        Rights(caller.principals().map(|principal| (principal.clone(), bindings(principal))).collect())
    }

    /// Returns true if the caller uses a token that was removed or replaced.
    pub fn is_revoked(&self, caller: &Caller) -> bool {
        let current = self.tokens.get(&caller.user.name).map(|token| &token.hash);
        caller.token.as_ref().is_some_and(|hash| current != Some(hash))
    }
}

impl Rights {
    /// Returns true if the caller has this role, or a higher one, for the target.
    pub fn allow(&self, role: Role, target: Target<'_>, pools: &Pools) -> bool {
        self.lacking(role, target, pools).is_none()
    }

    /// Checks that the caller has a role. `action` continues the sentence "… may not".
    ///
    /// # Errors
    /// The refusal has the binding that would allow the action.
    pub fn check(&self, action: &str, role: Role, target: Target<'_>, pools: &Pools) -> Result<(), Refusal> {
        let Some(index) = self.lacking(role, target, pools) else { return Ok(()) };
        let (user, name) = (&self.0[0].0.name, &self.0[index].0.name);
        let who = if index == 0 {
            format!("user {user}")
        } else {
            format!("token {user} is limited by its creator {name}, who")
        };
        let scope = match target {
            Target::Shared | Target::Everything => String::new(),
            Target::Workload(namespace, Some(pool)) => format!(", namespaces: [{namespace}], pools: [{pool}]"),
            Target::Workload(namespace, None) | Target::PartOf(namespace) => format!(", namespaces: [{namespace}]"),
            Target::Pool(pool) => format!(", pools: [{pool}]"),
            Target::ScopeOf(spec) => {
                listed("namespaces", spec.namespaces.as_ref()) + &listed("pools", spec.pools.as_ref())
            }
        };
        let binding = format!("{{role: {role}, subjects: [{{kind: User, name: {name:?}}}]{scope}}}");
        Err(Refusal::Forbidden {
            why: format!("{who} may not {action}: it needs an AccessBinding with the spec {binding}"),
        })
    }

    /// Checks that the caller may change a pool, by a binding or by the `access.admin` of a pool above it.
    /// `new` is `None` for a deletion.
    ///
    /// # Errors
    /// The refusal has the binding that would allow the action.
    pub fn check_pool(&self, name: &PoolName, new: Option<&PoolSpec>, pools: &Pools) -> Result<(), Refusal> {
        let is_named = |pool: &PoolName| self.0.iter().all(|(user, _)| is_named_admin(user, pool, pools));
        let manage = |pool: Option<&PoolName>| match pool {
            Some(pool) if is_named(pool) => Ok(()),
            _ => self.check(
                &format!("change pool {name}"),
                Role::Admin,
                pool.map_or(Target::Everything, Target::Pool),
                pools,
            ),
        };
        match new.and_then(|new| lengthening(pools, name, new)) {
            Some(Lengthening::WithinParent) => manage(new.and_then(|new| new.parent.as_ref()))?,
            Some(Lengthening::Beyond) => {
                let action = format!("lengthen the minRunTime of pool {name} or of one below it");
                self.check(&action, Role::Admin, Target::Everything, pools)?;
            }
            None => {}
        }
        // Both work against all other pools.
        let timing = |spec: &PoolSpec| [spec.reclaim_after, spec.balance_half_life];
        if new.is_some_and(|new| timing(new) != pools.spec(name).map_or([None; 2], timing)) {
            let action = format!("change the reclaimAfter or balanceHalfLife of pool {name}");
            self.check(&action, Role::Admin, Target::Everything, pools)?;
        }
        match (pools.spec(name), new) {
            (None, None) => manage(Some(name)),
            (Some(current), Some(new)) if current.parent == new.parent => {
                // These take from its siblings, or decide who else may, so a binding for the pool itself is not enough.
                let is_within = (&current.resources, current.max_grace_period, &current.access.admin)
                    == (&new.resources, new.max_grace_period, &new.access.admin)
                    && own_budgets(current).eq(own_budgets(new));
                manage(if is_within || is_named(name) { Some(name) } else { new.parent.as_ref() })
            }
            (current, new) => current.into_iter().chain(new).try_for_each(|spec| manage(spec.parent.as_ref())),
        }
    }

    /// Returns true if the caller may manage some pool without a binding.
    pub fn are_named_by_a_pool(&self, pools: &Pools) -> bool {
        self.0.iter().all(|(user, _)| user.is_admin || pools.all().into_iter().any(|(_, spec)| names_admin(spec, user)))
    }

    /// Returns the only namespaces in which the caller may see workloads, or `None` if that may be any.
    pub fn namespaces(&self) -> Option<BTreeSet<Namespace>> {
        self.0.iter().filter(|(user, _)| !user.is_admin).find_map(|(_, bindings)| {
            let lists: Option<Vec<_>> = bindings.iter().map(|binding| binding.spec.namespaces.as_ref()).collect();
            Some(lists?.into_iter().flatten().cloned().collect())
        })
    }

    /// Returns true if these rights have every binding of earlier ones.
    pub fn include(&self, earlier: &Rights) -> bool {
        self.0.iter().zip(&earlier.0).all(|((_, now), (_, before))| {
            let versions: BTreeSet<_> = now.iter().map(|binding| binding.version).collect();
            before.iter().all(|binding| versions.contains(&binding.version))
        })
    }

    /// Returns true if the tree of pools affects them.
    pub fn depend_on_pools(&self) -> bool {
        self.0.iter().flat_map(|(_, bindings)| bindings).any(|binding| binding.spec.pools.is_some())
    }

    /// Returns the index of the first principal without the role.
    fn lacking(&self, role: Role, target: Target<'_>, pools: &Pools) -> Option<usize> {
        let grants = |binding: &Arc<AccessBinding>| binding.spec.role >= role && covers(&binding.spec, target, pools);
        self.0.iter().position(|(user, bindings)| !user.is_admin && !bindings.iter().any(grants))
    }
}

/// Returns the budgets of a pool as a whole. How its users divide these is up to its own admins.
fn own_budgets(spec: &PoolSpec) -> impl Iterator<Item = &Budget> {
    spec.budgets.iter().filter(|budget| budget.user.is_none())
}

fn covers(spec: &BindingSpec, target: Target<'_>, pools: &Pools) -> bool {
    let has_namespace = |namespace: &Namespace| spec.namespaces.as_ref().is_none_or(|all| all.contains(namespace));
    let has_pool =
        |pool: &PoolName| spec.pools.as_ref().is_none_or(|all| pools.with_ancestors(pool).any(|p| all.contains(p)));
    match target {
        Target::Shared => true,
        Target::Everything => spec.namespaces.is_none() && spec.pools.is_none(),
        Target::Workload(namespace, pool) => has_namespace(namespace) && pool.map_or(spec.pools.is_none(), has_pool),
        Target::PartOf(namespace) => has_namespace(namespace),
        Target::Pool(pool) => spec.namespaces.is_none() && has_pool(pool),
        Target::ScopeOf(other) => {
            other.namespaces.as_ref().map_or(spec.namespaces.is_none(), |all| all.iter().all(has_namespace))
                && other.pools.as_ref().map_or(spec.pools.is_none(), |all| all.iter().all(has_pool))
        }
    }
}

/// Returns true if the `access.admin` of a pool, or of one above it, names a user or one of the user's groups.
fn is_named_admin(user: &Principal, pool: &PoolName, pools: &Pools) -> bool {
    user.is_admin || pools.with_ancestors(pool).filter_map(|name| pools.spec(name)).any(|spec| names_admin(spec, user))
}

fn names_admin(spec: &PoolSpec, user: &Principal) -> bool {
    spec.access.admin.iter().any(|entry| match entry.strip_prefix("group:") {
        Some(group) => user.groups.iter().any(|own| own == group),
        None => *entry == user.name,
    })
}

fn listed<T: ToString>(field: &str, names: Option<&BTreeSet<T>>) -> String {
    let joined = |names: &BTreeSet<T>| names.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    names.map_or_else(String::new, |names| format!(", {field}: [{}]", joined(names)))
}
