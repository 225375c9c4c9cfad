//! Finds out which kinds a cluster serves and lets its agent create. The agent needs no definitions for that: those of
//! administrators reach it only with their workloads.

use std::collections::BTreeSet;
use std::sync::Once;

use k8s_openapi::api::authorization::v1::{ResourceRule, SelfSubjectRulesReview};
use kube::Api;
use kube::api::PostParams;
use protocol::kinds::{KindName, built_in, is_custom_group};

use super::{ApiClient, RequestError};
use crate::runtime::objects::kind::Kind;

/// The rights without which no attempt can be carried out.
const VERBS: [&str; 5] = ["create", "delete", "get", "list", "watch"];
/// The most kinds that are announced. An agent with all rights would otherwise list every CRD of a large cluster.
const MAX_KINDS: usize = 512;

/// Returns the kinds that could be those of workloads. `namespace` is any in which the agent has no special rights.
pub(crate) async fn find(api: &ApiClient, namespace: &str) -> Result<BTreeSet<KindName>, RequestError> {
    let client = api.client();
    let mut review = SelfSubjectRulesReview::default();
    review.spec.namespace = Some(namespace.to_owned());
    let reviews: Api<SelfSubjectRulesReview> = Api::all(client.clone());
    let rules =
        api.send(reviews.create(&PostParams::default(), &review)).await?.status.unwrap_or_default().resource_rules;
    let is_wanted = |group: &str| group == "apps" || is_custom_group(group);
    let may_create_in =
        |group: &str| rules.iter().any(|rule| has(&rule.verbs, "create") && covers(&rule.api_groups, group));
    let mut found = vec![];
    for group in api.send(client.list_api_groups()).await?.groups {
        for version in group.versions.iter().filter(|_| is_wanted(&group.name) && may_create_in(&group.name)) {
            let resources = match api.send(client.list_api_group_resources(&version.group_version)).await {
                Ok(list) => list.resources,
                // An aggregated API that is down says nothing about the others.
                Err(RequestError::Rejected(status)) if matches!(status.code, 404 | 503) => continue,
                Err(error) => return Err(error),
            };
            let usable = resources.into_iter().filter(|resource| {
                let is_allowed =
                    |verb: &&str| has(&resource.verbs, verb) && allows(&rules, verb, &group.name, &resource.name);
                let is_watched = Kind::VITAL_COMPANIONS.iter().all(|kind| kind.plural() != resource.name);
                let is_needed = |verb: &&&str| is_watched || **verb != "watch";
                resource.namespaced && VERBS.iter().filter(is_needed).all(is_allowed)
            });
            let api_version = &version.group_version;
            found.extend(usable.map(|one| KindName {
                api_version: api_version.clone(),
                kind: one.kind,
                plural: one.name,
            }));
        }
    }
    Ok(announced(found))
}

/// Leaves out the kinds that no definition can describe, and those above the limit.
fn announced(mut found: Vec<KindName>) -> BTreeSet<KindName> {
    static WARNING: Once = Once::new();
    let is_built_in = |names: &KindName| built_in().iter().any(|kind| kind.names() == *names);
    found.retain(|names| is_built_in(names) || !names.api_version.starts_with("apps/"));
    found.sort_by_cached_key(|names| !is_built_in(names));
    if let Some(first) = found.get(MAX_KINDS) {
        WARNING.call_once(|| {
            tracing::warn!(
                "the agent may create {} kinds, and offers only {MAX_KINDS}, so no {} runs here: grant it only the rights \
                 that `tidewater kinds check` prints",
                found.len(),
                first.kind
            );
        });
    }
    found.into_iter().take(MAX_KINDS).collect()
}

fn allows(rules: &[ResourceRule], verb: &str, group: &str, plural: &str) -> bool {
    rules.iter().any(|rule| {
        let is_for_all = rule.resource_names.as_ref().is_none_or(Vec::is_empty);
        is_for_all && has(&rule.verbs, verb) && covers(&rule.api_groups, group) && covers(&rule.resources, plural)
    })
}

fn covers(names: &Option<Vec<String>>, wanted: &str) -> bool {
    names.as_deref().is_some_and(|names| has(names, wanted))
}

fn has(names: &[String], wanted: &str) -> bool {
    names.iter().any(|name| name == wanted || name == "*")
}

/// Returns whether the cluster has a kind.
pub(crate) async fn has_kind(api: &ApiClient, kind: Kind) -> Result<bool, RequestError> {
    let version = kind.api_version();
    let client = api.client();
    match api.send(client.list_api_group_resources(&version)).await {
        Ok(list) => Ok(list.resources.iter().any(|resource| resource.name == kind.plural())),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_kinds_survive_the_limit() {
        let custom = |number| KindName {
            api_version: "a.example/v1".into(),
            kind: format!("K{number}"),
            plural: format!("k{number}s"),
        };
        let found = announced((0..=MAX_KINDS).map(custom).chain(built_in().iter().map(|kind| kind.names())).collect());
        assert_eq!(found.len(), MAX_KINDS);
        assert!(built_in().iter().all(|kind| found.contains(&kind.names())));
    }
}
