//! Resource pools. Their status shows entitlement and usage.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::Path;
use engine::State;
use engine::access::Target;
use engine::commands::{Command, DeletionTarget, Expect, Refusal};
use engine::overcommit::{Overcommitment, reservations};
use engine::plan::PoolSummary;
use engine::state::Tenant;
use engine::state::pools::Pools;
use protocol::access::Role;
use protocol::api::{Metadata, Status};
use protocol::ids::{LogIndex, PoolName};
use protocol::pool::objects::{POOL_KIND, PoolObject, PoolPart, PoolStatus, Raised};
use protocol::pool::{PoolSpec, Resource};
use protocol::workload::SpecError;

use super::{ConfigObject, ConfigView, Stored, object_fields};
use crate::dry_run::DryRun;
use crate::errors::ApiError;
use crate::routes::Needs;
use crate::sign_in::Session;
use crate::workloads::{ignore_state, submit};
use crate::{Api, format};

impl ConfigObject for PoolObject {
    const KIND: &'static str = POOL_KIND;
    const PATH: &'static str = "resourcepools";
    const WRITERS: Needs = Needs::PoolAdmin;
    type Name = PoolName;
    object_fields!(PoolSpec, PoolStatus);

    fn problems(spec: &PoolSpec) -> Vec<SpecError> {
        spec.problems()
    }

    fn all(state: &State) -> impl Iterator<Item = Stored<'_, Self>> {
        state.pools.all().into_iter().map(|(name, spec)| stored(&state.pools, name, spec))
    }

    fn find<'a>(state: &'a State, name: &'a PoolName) -> Result<Stored<'a, Self>, Refusal> {
        let spec = state.pools.spec(name).ok_or_else(|| state.pools.unknown_pool(name))?;
        Ok(stored(&state.pools, name, spec))
    }

    // A patch reads the pool, and the `access.admin` of a pool needs no binding.
    fn is_visible(view: &ConfigView<'_>, stored: &Stored<'_, Self>) -> bool {
        let pools = &view.state().pools;
        view.session.map(|session| &session.rights).is_none_or(|rights| {
            rights.allow(Role::Viewer, Target::Shared, pools)
                || rights.check_pool(stored.name, Some(stored.spec), pools).is_ok()
        })
    }

    fn status(view: &ConfigView<'_>, stored: &Stored<'_, Self>) -> Option<PoolStatus> {
        let summary = view.pool_summaries().by_pool.get(stored.name)?;
        Some(status(view, stored.name, stored.spec, summary))
    }

    fn set(name: PoolName, spec: PoolSpec, expect: Expect) -> Command {
        Command::SetPool { name, spec: Box::new(spec), expect }
    }

    fn delete(name: PoolName) -> (DeletionTarget, Command) {
        (DeletionTarget::Pool(name.clone()), Command::DeletePool { name })
    }

    fn describe(name: &PoolName) -> String {
        format!("pool {name}")
    }
}

fn stored<'a>(pools: &'a Pools, name: &'a PoolName, spec: &'a PoolSpec) -> Stored<'a, PoolObject> {
    let pool = pools.get(name);
    let version = pool.map_or(LogIndex(0), |pool| pool.version);
    Stored { name, spec, created_at: pool.map(|pool| pool.created_at), version }
}

fn status(view: &ConfigView<'_>, name: &PoolName, spec: &PoolSpec, summary: &PoolSummary) -> PoolStatus {
    let pools = &view.state().pools;
    let amounts = [&summary.entitled, &summary.held, &summary.pending];
    let resources: BTreeSet<&Resource> =
        amounts.iter().flat_map(|a| a.0.keys()).chain(spec.resources.0.keys()).collect();
    let usage = |resource: &Resource| {
        let quota = spec.quota(resource);
        let grant = summary.granted.as_ref().filter(|grant| grant.to.of(resource) > 0);
        PoolPart {
            reservation: resource.show(quota.reservation),
            limit: quota.limit.map(|limit| resource.show(limit)),
            share: quota.share,
            lending: quota.lending,
            entitlement: resource.show(summary.entitled.of(resource)),
            raised: grant.map(|grant| Raised {
                to: resource.show(grant.to.of(resource)),
                until: format::timestamp(grant.until),
            }),
            allocated: resource.show(summary.held.of(resource)),
            pending: resource.show(summary.pending.of(resource)),
            idle: Some(summary.idle.of(resource)).filter(|idle| *idle > 0).map(|idle| resource.show(idle)),
            balance: summary.balances.get(resource).map(|balance| hours(resource, *balance)),
        }
    };
    PoolStatus {
        depth: u32::try_from(pools.with_ancestors(name).count()).unwrap_or(u32::MAX),
        leaf: pools.is_leaf(name),
        queued: summary.queued,
        running: summary.running,
        resources: resources.into_iter().map(|resource| (resource.clone(), usage(resource))).collect(),
        warnings: warnings(view, spec),
        user_balances: user_balances(summary, view.session).collect(),
    }
}

/// Formats a balance as an amount times hours, with its sign.
pub(crate) fn hours(resource: &Resource, balance: i128) -> String {
    const HOUR_MS: u128 = 3_600_000;
    let step = if *resource == Resource::Memory { 1_024 } else { 100 };
    let amount = (balance.unsigned_abs() / HOUR_MS + step / 2) / step * step;
    let sign = if amount == 0 {
        ""
    } else if balance < 0 {
        "-"
    } else {
        "+"
    };
    format!("{sign}{}", resource.show(u64::try_from(amount).unwrap_or(u64::MAX)))
}

/// Returns the names and balances of a pool's users. A caller who may not see all workloads gets only their own.
pub(crate) fn user_balances(
    summary: &PoolSummary,
    session: Option<&Session>,
) -> impl Iterator<Item = (String, String)> {
    let only =
        session.filter(|session| !session.sees_all).map(|session| Tenant::User(session.caller.account().to_owned()));
    let visible = summary.user_balances.iter().filter(move |(user, _)| only.as_ref().is_none_or(|own| own == *user));
    visible.map(|(user, balance)| {
        let name = match user {
            Tenant::User(account) => account.clone(),
            Tenant::Namespace(namespace) => namespace.to_string(),
        };
        (name, hours(&Resource::Gpu, *balance))
    })
}

/// `POST …/resourcepools/{name}/reset-balance`: forgets the past use of a pool, of those below it, and of their users.
pub(crate) async fn reset_balance(
    api: Api,
    Path(name): Path<String>,
    dry_run: DryRun,
) -> Result<Json<Status>, ApiError> {
    let pool = PoolName::new(name)?;
    let message = format!("the balances of pool {pool} are reset");
    submit(&api, dry_run, &Command::ResetBalances { pool }, ignore_state).await?;
    Ok(Json(Status::success(dry_run.annotate(message))))
}

fn warnings(view: &ConfigView<'_>, spec: &PoolSpec) -> Vec<String> {
    let own = reservations(spec);
    // A user who is only in the `access.admin` of a pool may see neither the fleet nor the other pools.
    let sees_totals =
        view.session.is_none_or(|session| session.rights.allow(Role::Viewer, Target::Shared, &view.state().pools));
    let warning = |found: &Overcommitment| {
        let problem = match sees_totals {
            true => found.to_string(),
            false => format!("pools reserve more {} than the fleet has", found.resource),
        };
        format!("{problem}: lower the reservations, or add nodes")
    };
    view.pool_summaries().overcommitments.iter().filter(|found| own.of(&found.resource) > 0).map(warning).collect()
}
