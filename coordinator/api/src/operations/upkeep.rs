//! Warnings about what will expire or fill up on this replica, and does not renew itself (`docs/tasks/upkeep.md`).

use std::time::Duration;

use axum::Json;
use coordinator::code::RESERVE;
use coordinator::handle::{Consistency, View};
use coordinator::identity::ca::{LIFE_MS, WARN_BEFORE_MS};
use coordinator::run::Installation;
use engine::access::Target;
use engine::overcommit::overcommitments;
use protocol::access::Role;
use protocol::api::UpkeepWarning;
use protocol::ids::UnixMs;

use crate::Api;
use crate::errors::ApiError;
use crate::past::budgets::may_see;

/// How long before its expiry a certificate of the API or of a user is named, in ms. Tools such as cert-manager renew
/// theirs 30 days before.
const NOTICE_MS: u64 = 28 * 86_400_000;
/// The percentage of a limit or a disk from which it is named.
const FULL_PERCENT: u64 = 80;
/// The most namespaces, tokens or resources that are named.
const NAMED: usize = 8;
/// The time after which the log repeats the warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

/// `GET /warnings`
pub async fn get(api: Api) -> Result<Json<Vec<UpkeepWarning>>, ApiError> {
    read(&api).await.map(Json)
}

/// `GET /warnings` on the probes port, for `tidewater doctor`. That port has no sign-in, so warnings that name tokens,
/// namespaces or pools are left out.
pub async fn of_replica(api: Api) -> Result<Json<Vec<UpkeepWarning>>, ApiError> {
    let mut warnings = read(&api).await?;
    warnings.retain(|warning| ["issuer", "api-certificate", "disk"].contains(&warning.topic.as_str()));
    Ok(Json(warnings))
}

/// Logs the warnings at the start and then regularly, for ever.
pub async fn log(api: Api) {
    loop {
        for UpkeepWarning { topic, message } in read(&api).await.unwrap_or_default() {
            tracing::warn!(topic, "{message}");
        }
        tokio::time::sleep(LOG_INTERVAL).await;
    }
}

/// Returns the warnings that the request's user may see.
pub async fn read(api: &Api) -> Result<Vec<UpkeepWarning>, ApiError> {
    let reader = api.clone();
    api.read_aside(Consistency::Stale, move |view| warnings(&reader, view)).await
}

fn warnings(api: &Api, view: &View<'_>) -> Vec<UpkeepWarning> {
    let installation = api.settings().installation.as_ref();
    let of_api = api.settings().gate.as_ref().and_then(|gate| gate.tls()?.expires());
    let of_user = api.session().and_then(|session| session.certificate_expires());
    let certificate = |expires_s: Option<u64>, whose: &str, remedy: &str| {
        let expires = UnixMs(expires_s?.saturating_mul(1_000));
        (expires < view.now.plus(NOTICE_MS))
            .then(|| format!("{whose} certificate expires on {}: {remedy}", expires.date()))
    };
    let all = [
        ("issuer", installation.and_then(|installation| issuer(installation, view))),
        (
            "api-certificate",
            certificate(of_api, "the API's", "run `tidewater access init` again, and give the coordinators its files"),
        ),
        (
            "client-certificate",
            certificate(of_user, "your client", "get a new one from `tidewater access certificate`"),
        ),
        ("tokens", tokens(api, view)),
        ("storage", installation.and_then(|installation| storage(installation, api, view))),
        ("disk", installation.and_then(|installation| disk(installation, api, view))),
        ("reservations", reservations(view)),
        ("budgets", budgets(api, view)),
    ];
    all.into_iter()
        .filter_map(|(topic, message)| Some(UpkeepWarning { topic: topic.into(), message: message? }))
        .collect()
}

fn reservations(view: &View<'_>) -> Option<String> {
    let all = overcommitments(view.state, view.capacity);
    let named: Vec<String> = all.iter().take(NAMED).map(ToString::to_string).collect();
    (!named.is_empty()).then(|| format!("{}: see `tidewater pools -o wide`", named.join("; ")))
}

fn budgets(api: &Api, view: &View<'_>) -> Option<String> {
    let state = view.state;
    let tenant = api.tenant();
    let notices =
        state.accounts.notices().filter(|notice| may_see(state, tenant.as_deref(), notice.pool(), notice.user()));
    Some(format!("{}: see `tidewater budgets`", listed(notices.map(|notice| notice.to_string()))?))
}

fn issuer(installation: &Installation, view: &View<'_>) -> Option<String> {
    let id = view.status.id;
    let problem = match installation.issuer_expires {
        None => format!("replica {id} has no issuer, so it renews no certificates"),
        Some(at) if at < view.now.plus(2 * LIFE_MS) => {
            format!("the issuer of replica {id} expires on {}, with all certificates that it has renewed", at.date())
        }
        Some(_) => return None,
    };
    Some(format!(
        "{problem}: run `tidewater identity --ca DIR --replica {id}`, and restart it with all files of that identity"
    ))
}

/// Names the tokens that are in use and expire soon. Those that were created for a short time are meant to.
fn tokens(api: &Api, view: &View<'_>) -> Option<String> {
    let owner =
        api.session().filter(|session| !session.rights.allow(Role::Admin, Target::Everything, &view.state.pools));
    let expiring = view.state.access.tokens.iter().filter(|(_, token)| {
        (view.now..view.now.plus(WARN_BEFORE_MS)).contains(&token.expires_at)
            && token.created_at.plus(NOTICE_MS) < token.expires_at
            && token.used_at.is_some()
            && owner.is_none_or(|session| token.is_of(&session.caller))
    });
    let names = listed(expiring.map(|(name, token)| format!("{name:?} on {}", token.expires_at.date())))?;
    Some(format!(
        "tokens expire soon: {names}. Replace each with `tidewater token revoke NAME` and `token create NAME`"
    ))
}

fn storage(installation: &Installation, api: &Api, view: &View<'_>) -> Option<String> {
    let full = installation.storage_limits.usage(view.state).filter_map(|(namespace, stored, limit)| {
        let percent = percent_if_full(stored, limit)?;
        let Some(namespace) = namespace else { return Some(format!("{percent}% of --max-stored")) };
        let is_visible = api.session().is_none_or(|session| session.sees_in(&view.state.pools, namespace, None));
        is_visible.then(|| format!("{percent}% of --max-stored-of-namespace in {namespace}"))
    });
    Some(format!(
        "workloads take {}, and submissions stop at the limit: delete some, set `tidewater retention`, or raise it",
        listed(full)?
    ))
}

fn disk(installation: &Installation, api: &Api, view: &View<'_>) -> Option<String> {
    let disk = rustix::fs::statvfs(&installation.data_dir).ok()?;
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    let id = view.status.id;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let settings = api.settings();
    let stores = [
        ("takes no uploads of code", settings.code.as_ref().is_some_and(|code| !code.is_shared())),
        ("keeps no logs", settings.logs.as_ref().is_some_and(|logs| !logs.is_shared())),
    ];
    let stopped =
        Vec::from_iter(stores.iter().filter(|(_, uses_disk)| *uses_disk && free < RESERVE).map(|store| store.0));
    if !stopped.is_empty() {
        return Some(format!(
            "the disk of replica {id} has {} MiB free, and below {} MiB the replica {}: enlarge the disk",
            free >> 20,
            RESERVE >> 20,
            stopped.join(" and ")
        ));
    }
    let percent = percent_if_full(used, used + disk.f_bavail)?;
    Some(format!("the disk of replica {id} is {percent}% full, and it stops without space: enlarge the disk"))
}

fn percent_if_full(used: u64, limit: u64) -> Option<u64> {
    used.saturating_mul(100).checked_div(limit).filter(|percent| *percent >= FULL_PERCENT)
}

fn listed(mut all: impl Iterator<Item = String>) -> Option<String> {
    let mut named: Vec<_> = all.by_ref().take(NAMED).collect();
    named.extend(Some(all.count()).filter(|more| *more > 0).map(|more| format!("and {more} more")));
    (!named.is_empty()).then(|| named.join(", "))
}
