//! Tells clients which groups and kinds there are: in one document, or group by group for older clients.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use super::call::text;
use super::kinds::{ADDED, GROUP, KINDS, Kind, all_kinds, group_and_version, root};
use super::reviews::REVIEWS;
use crate::Api;
use crate::routes::{Needs, Routes};

/// The release of Kubernetes whose conventions are followed.
const KUBERNETES: (&str, &str) = ("1", "34");
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

pub fn routes(mut routes: Routes) -> Routes {
    let add = |routes: Routes, path: &str, respond: Respond| {
        let handler = move |api: Api, headers: HeaderMap, uri: Uri| async move {
            let mut kinds = all_kinds(&api).await?;
            kinds.retain(|kind| is_offered(&api, kind.api_version));
            let named = uri.path().splitn(3, '/').nth(2).unwrap_or_default().trim_end_matches('/');
            match respond(&Served { api: &api, kinds }, &headers, named) {
                Some(response) => Ok(response),
                None => Err(crate::unknown_path(uri).await),
            }
        };
        // The Python client adds a slash.
        routes.on_all([format!("GET {path}"), format!("GET {path}/")], ("get", "discovery"), Needs::SignIn, handler)
    };
    routes = routes.on_all(
        ["GET /version", "GET /version/"].map(String::from),
        ("get", "discovery"),
        Needs::SignIn,
        version,
    );
    routes = add(routes, "/api", core);
    routes = add(routes, "/apis", groups);
    let api_versions = api_versions(&[&KINDS[..], &[&*ADDED]].concat());
    for api_version in &api_versions {
        routes = add(routes, &root(api_version), resource_list);
    }
    let groups = BTreeSet::from_iter(api_versions.iter().filter_map(|one| Some(one.split_once('/')?.0)));
    groups.into_iter().fold(routes, |routes, group| add(routes, &format!("/apis/{group}"), one_group))
}

/// Answers a request, or returns `None` if the group or the `apiVersion` in its path does not exist.
type Respond = fn(&Served<'_>, &HeaderMap, &str) -> Option<Response>;

/// The kinds that a request may learn of.
struct Served<'a> {
    api: &'a Api,
    kinds: Vec<&'static Kind>,
}

impl Served<'_> {
    /// Returns the `apiVersion`s of each group, the preferred one first.
    fn groups(&self) -> Vec<(&'static str, Vec<&'static str>)> {
        let mut groups: Vec<(&str, Vec<&str>)> = vec![];
        for api_version in api_versions(&self.kinds).into_iter().filter(|one| is_offered(self.api, one)) {
            let name = group_and_version(api_version).0;
            match groups.iter_mut().find(|(known, _)| *known == name) {
                Some((_, versions)) => versions.push(api_version),
                None => groups.push((name, vec![api_version])),
            }
        }
        groups
    }
}

/// Returns each `apiVersion` of these kinds and of the reviews. Clients prefer earlier groups for a name that several
/// have, so Tidewater's comes first, and `jobs` are never Volcano's.
pub fn api_versions(kinds: &[&'static Kind]) -> Vec<&'static str> {
    let mut seen = BTreeSet::new();
    let all = kinds.iter().map(|kind| kind.api_version).chain(REVIEWS.map(|(api_version, ..)| api_version));
    all.filter(|api_version| seen.insert(*api_version)).collect()
}

/// Returns true if a request may learn of an `apiVersion`. A hub has its own Jobs and pods.
pub fn is_offered(api: &Api, api_version: &str) -> bool {
    group_and_version(api_version).0 == GROUP || !api.session().is_some_and(|session| session.is_of_hub())
}

/// Returns the names of a kind's verbs.
pub fn verbs(kind: &Kind) -> BTreeSet<&'static str> {
    // Clusters are deleted by the route that all clients share.
    let delete = (kind.plural == "clusters").then_some("delete");
    kind.verbs.iter().map(|verb| verb.name()).chain(["watch"]).chain(delete).collect()
}

async fn version(_: Api) -> Response {
    let (major, minor) = KUBERNETES;
    let version = json!({
        "major": major,
        "minor": minor,
        "gitVersion": format!("v{major}.{minor}.0+tidewater-{}", env!("CARGO_PKG_VERSION")),
        "gitCommit": "",
        "gitTreeState": "",
        "buildDate": "",
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    });
    Json(version).into_response()
}

fn core(served: &Served<'_>, headers: &HeaderMap, _: &str) -> Option<Response> {
    let plain = json!({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []});
    aggregated(served, headers, &[("", vec!["v1"])]).or_else(|| Some(Json(plain).into_response()))
}

fn groups(served: &Served<'_>, headers: &HeaderMap, _: &str) -> Option<Response> {
    let mut all = served.groups();
    all.retain(|(name, _)| !name.is_empty());
    let plain = json!({"apiVersion": "v1", "kind": "APIGroupList", "groups": all.iter().map(group).collect::<Value>()});
    aggregated(served, headers, &all).or_else(|| Some(Json(plain).into_response()))
}

fn one_group(served: &Served<'_>, _: &HeaderMap, name: &str) -> Option<Response> {
    served.groups().iter().find(|(known, _)| *known == name).map(|found| Json(group(found)).into_response())
}

fn group((name, api_versions): &(&str, Vec<&str>)) -> Value {
    let version = |one: &&str| json!({"groupVersion": one, "version": group_and_version(one).1});
    let versions: Value = api_versions.iter().map(version).collect();
    json!({"apiVersion": "v1", "kind": "APIGroup", "name": name, "versions": versions, "preferredVersion": versions[0]})
}

/// A kind or a review, as both forms of discovery describe it.
#[derive(Default)]
struct Resource {
    kind: &'static str,
    plural: &'static str,
    is_namespaced: bool,
    verbs: BTreeSet<&'static str>,
    short_names: &'static [&'static str],
    categories: &'static [&'static str],
    subresources: Subresources,
}

/// The verbs of each subresource.
type Subresources = BTreeMap<&'static str, BTreeSet<&'static str>>;

fn subresources(kind: &Kind) -> Subresources {
    let mut all = Subresources::new();
    for (part, verb) in kind.verbs.iter().filter_map(|verb| Some((verb.subresource()?, verb.name()))) {
        all.entry(part).or_default().insert(verb);
    }
    all
}

fn resources(served: &Served<'_>, api_version: &str) -> impl Iterator<Item = Resource> {
    let kinds = served.kinds.iter().filter(move |kind| kind.api_version == api_version).map(|kind| Resource {
        kind: kind.name,
        plural: kind.plural,
        is_namespaced: kind.is_namespaced(),
        verbs: verbs(kind),
        short_names: kind.short_names,
        categories: kind.categories,
        subresources: subresources(kind),
    });
    let reviews = REVIEWS.into_iter().filter(move |(own, ..)| *own == api_version);
    kinds.chain(reviews.map(|(_, kind, plural)| Resource {
        kind,
        plural,
        verbs: ["create"].into(),
        ..Resource::default()
    }))
}

fn resource_list(served: &Served<'_>, _: &HeaderMap, api_version: &str) -> Option<Response> {
    let mut all = vec![];
    for Resource { kind, plural, is_namespaced, verbs, short_names, categories, subresources } in
        resources(served, api_version)
    {
        all.push(json!({
            "name": plural, "singularName": kind.to_lowercase(), "namespaced": is_namespaced, "kind": kind, "verbs": verbs,
            "shortNames": short_names, "categories": categories,
        }));
        all.extend(subresources.iter().map(|(part, verbs)| {
            let mut entry = json!({"name": format!("{plural}/{part}"), "singularName": "", "namespaced": is_namespaced, "kind": kind, "verbs": verbs});
            json_patch::merge(&mut entry, &kind_of_part(part).unwrap_or(json!({})));
            entry
        }));
    }
    let list = json!({"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": api_version, "resources": all});
    (!all.is_empty()).then(|| Json(list).into_response())
}

/// Returns all kinds of these groups in one document, if the client accepts that.
fn aggregated(served: &Served<'_>, headers: &HeaderMap, groups: &[(&str, Vec<&str>)]) -> Option<Response> {
    let is_aggregated = |range: &str| {
        ["v=v2", "as=APIGroupDiscoveryList"].iter().all(|part| range.split(';').any(|own| own.trim() == *part))
    };
    text(headers, header::ACCEPT).split(',').find(|range| is_aggregated(range))?;
    let version = |api_version: &&str| {
        let (group, version) = group_and_version(api_version);
        let resources = resources(served, api_version).map(|one| {
            let kind = json!({"group": group, "version": version, "kind": one.kind});
            let subresources = one.subresources.iter().map(|(part, verbs)| {
                json!({"subresource": part, "responseKind": kind_of_part(part).unwrap_or_else(|| kind.clone()), "verbs": verbs})
            });
            json!({
                "resource": one.plural, "singularResource": one.kind.to_lowercase(), "responseKind": kind, "verbs": one.verbs,
                "scope": if one.is_namespaced { "Namespaced" } else { "Cluster" },
                "shortNames": one.short_names, "categories": one.categories, "subresources": subresources.collect::<Value>(),
            })
        });
        json!({"version": version, "freshness": "Current", "resources": resources.collect::<Value>()})
    };
    let items = groups.iter().map(|(name, api_versions)| {
        json!({"metadata": {"name": name}, "versions": api_versions.iter().map(version).collect::<Value>()})
    });
    let list = json!({"apiVersion": "apidiscovery.k8s.io/v2", "kind": "APIGroupDiscoveryList", "metadata": {}, "items": items.collect::<Value>()});
    Some(([(header::CONTENT_TYPE, AGGREGATED), (header::VARY, "Accept")], list.to_string()).into_response())
}

/// Returns the kind of a subresource, unless it is that of its object.
fn kind_of_part(subresource: &str) -> Option<Value> {
    (subresource == "scale").then(|| json!({"group": "autoscaling", "version": "v1", "kind": "Scale"}))
}
