//! Keeps the priority classes of manifests from evicting other jobs: the coordinators decide who is preempted.
//!
//! A pod can't opt out of the preemption policy of its class, so it needs another class. The agent creates none,
//! because anybody could use a copy to evade the quotas on the original.

use std::sync::Arc;

use k8s_openapi::api::scheduling::v1::PriorityClass;
use kube::Api;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::workload::Preemptible;

use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::layout::input::ClassSubstitutes;
use crate::runtime::layout::pod::priority::priority_classes;
use crate::runtime::settings::KubernetesSettings;

/// Ends the name of the class that an administrator provides in place of one that preempts.
const TWIN_SUFFIX: &str = "-non-preempting";

/// Returns the substitutes for an order's unsafe classes. The error is the state with which the attempt ends.
pub(crate) async fn substitutes(
    context: &AttemptContext,
    order: &LaunchOrder,
) -> Result<ClassSubstitutes, AttemptState> {
    let named = priority_classes(&order.spec);
    let mut substitutes = ClassSubstitutes::new();
    if named.is_empty() {
        return Ok(substitutes);
    }
    let listed = list(context).await?;
    let classes = listed.as_deref().unwrap_or_default();
    for name in named {
        if listed.is_some() && !name.is_empty() && find(classes, &name).is_none() {
            return Err(AttemptState::missing_object(&format!("no PriorityClass with name {name} was found")));
        }
        let chosen = choose(&name, classes, &context.shared.settings, order.spec.preemptible);
        if chosen.as_deref().unwrap_or_default() != name {
            substitutes.insert(name, chosen);
        }
    }
    Ok(substitutes)
}

/// Shows the substitutes in the workload's status and the agent's log.
pub(crate) async fn report(context: &AttemptContext, substitutes: &ClassSubstitutes) {
    for (class, substitute) in substitutes {
        let substitute = substitute.as_deref().unwrap_or("the cluster's default");
        tracing::info!(attempt = %context.attempt, class, substitute, "a priority class is replaced");
        let change = format!("{substitute} instead of priority class {class}");
        context.report_waiting(format!("its pods, which get {change} so that jobs don't evict each other")).await;
    }
}

/// Returns the cluster's classes, or `None` if the agent has the rights of an earlier release.
async fn list(context: &AttemptContext) -> Result<Option<Arc<[PriorityClass]>>, AttemptState> {
    let api = context.api();
    let classes: Api<PriorityClass> = Api::all(api.client());
    let list = |()| async {
        match api.pages(&classes, "").await {
            Err(error) if error.is_forbidden() => {
                tracing::warn!(%error, "priority classes can't be checked: apply deploy/agent/access");
                Ok(None)
            }
            listed => listed.map(|(all, _)| Some(Arc::from(all))),
        }
    };
    let cache = &context.shared.launch_cache.priority_classes;
    context.read("reading priority classes", || cache.get_or_send(&(), async {}, list)).await
}

fn find<'a>(classes: &'a [PriorityClass], name: &str) -> Option<&'a PriorityClass> {
    classes.iter().find(|class| class.metadata.name.as_deref() == Some(name))
}

/// Returns the class for pods that name this one: itself or its twin if that is safe, else that of the settings.
fn choose(
    name: &str,
    classes: &[PriorityClass],
    settings: &KubernetesSettings,
    preemptible: Preemptible,
) -> Option<String> {
    let value_for = |preemptible| match settings.priority_class_for(preemptible) {
        Some(name) => find(classes, name).map_or(0, |class| class.value),
        None => classes
            .iter()
            .filter(|class| class.global_default == Some(true))
            .map(|class| class.value)
            .min()
            .unwrap_or(0),
    };
    let usual = value_for(Preemptible::Yes);
    let firm = value_for(Preemptible::No);
    let is_safe = |class: &PriorityClass| {
        let evicts = class.value > usual.min(firm) && class.preemption_policy.as_deref() != Some("Never");
        let exposes_own_job = preemptible == Preemptible::No && class.value < firm;
        !evicts && !exposes_own_job
    };
    let mut candidates = [name.to_owned(), format!("{name}{TWIN_SUFFIX}")].into_iter();
    let safe = candidates.find(|name| find(classes, name).is_some_and(is_safe));
    safe.or_else(|| settings.priority_class_for(preemptible).cloned())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_harmless_classes_are_kept() {
        let classes: Vec<PriorityClass> = serde_json::from_value(json!([
            {"metadata": {"name": "low"}, "value": 5},
            {"metadata": {"name": "default"}, "value": 10, "globalDefault": true},
            {"metadata": {"name": "high"}, "value": 11},
            {"metadata": {"name": "high-non-preempting"}, "value": 11},
            {"metadata": {"name": "top"}, "value": 99},
            {"metadata": {"name": "top-non-preempting"}, "value": 99, "preemptionPolicy": "Never"},
        ]))
        .unwrap();
        for (named, of_agent, preemptible, expected) in [
            ("low", None, Preemptible::Yes, Some("low")),
            ("low", None, Preemptible::No, None),
            ("default", None, Preemptible::No, Some("default")),
            ("default", Some("low"), Preemptible::Yes, Some("low")),
            ("", Some("low"), Preemptible::Yes, Some("low")),
            ("high", None, Preemptible::Yes, None),
            ("top", None, Preemptible::Yes, Some("top-non-preempting")),
            ("top-non-preempting", None, Preemptible::No, Some("top-non-preempting")),
        ] {
            let mut settings = KubernetesSettings::new("c".parse().unwrap());
            settings.priority_class = of_agent.map(str::to_owned);
            assert_eq!(choose(named, &classes, &settings, preemptible).as_deref(), expected, "{named}");
        }
    }
}
