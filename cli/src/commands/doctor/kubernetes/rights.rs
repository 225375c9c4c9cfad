//! Checks the agent's rights and admission policies, or before an installation the user's own rights. Access reviews
//! ask the cluster's real authorizers, and store nothing.

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::cluster::{Cluster, Installation};
use super::objects::{Controller, Named, PolicyBinding, Role};
use crate::commands::doctor::findings::{self, REINSTALL};
use crate::commands::doctor::report::{Check, Report, listed};
use crate::commands::doctor::survey::VERSION;
use crate::tool::ToolError;

/// The agent's roles. A test holds them to exactly the rights that it uses.
const ROLES: [&str; 2] = [
    include_str!("../../../../../deploy/agent/access/cluster.yaml"),
    include_str!("../../../../../deploy/agent/access/namespace.yaml"),
];
/// The admission policies that confine jobs.
const POLICIES: [&str; 2] = ["tidewater-pods", "tidewater-job-accounts"];
/// The installed resources that the administrator of a namespace can't create, by API group.
const CREATED_BY_INSTALLER: [(&str, &str); 5] = [
    ("", "namespaces"),
    ("rbac.authorization.k8s.io", "clusterroles"),
    ("rbac.authorization.k8s.io", "clusterrolebindings"),
    ("admissionregistration.k8s.io", "validatingadmissionpolicies"),
    ("admissionregistration.k8s.io", "validatingadmissionpolicybindings"),
];
/// The most missing rights that a finding names.
const NAMED: usize = 8;
/// The reviews per kubectl process. It sends them one by one, which adds up on a distant cluster.
const BATCH: usize = 32;

#[derive(Clone)]
struct Right {
    verb: String,
    group: String,
    resource: String,
    /// Empty for all namespaces.
    namespace: String,
}

pub async fn check(cluster: &Cluster, installed: &Installation) -> Report {
    let mut report = Report::default();
    let subject = &cluster.subject;
    if installed.controllers.is_empty() {
        let rights = CREATED_BY_INSTALLER.map(|(group, resource)| Right::new("create", group, resource, ""));
        let denied = denied(cluster, "SelfSubjectAccessReview", json!({}), &rights).await;
        if let Some(denied) = report.input(subject, "your rights", denied).filter(|denied| !denied.is_empty()) {
            let denied = Vec::from_iter(denied.iter().map(Right::to_string)).join(", ");
            let remedy = "Install with the context of a cluster administrator";
            report.add(subject, Check::Rights.error(format!("you may not {denied}"), remedy));
        }
    }
    for agent in installed.controllers_of("agent") {
        let (denied, enforced) = tokio::join!(denied_to_agent(cluster, agent), enforces_policies(cluster));
        let denied = report.input(subject, "the agent's rights", denied).unwrap_or_default();
        // Operators may withhold these on purpose.
        let (of_secrets, denied): (Vec<Right>, Vec<Right>) =
            denied.into_iter().partition(|right| right.resource == "secrets");
        if !of_secrets.is_empty() {
            let problem = "the agent may not manage Secrets, so jobs that need tokens can't run";
            report.add(subject, Check::Rights.note(problem, REINSTALL));
        }
        if !denied.is_empty() {
            let denied = listed(denied.iter(), NAMED);
            let problem = format!("the agent may not {denied}, which version {VERSION} needs");
            report.add(subject, Check::Rights.error(problem, REINSTALL));
        }
        if report.input(subject, "admission policies", enforced) == Some(false) {
            report.add(subject, findings::no_policies());
        }
    }
    report
}

async fn denied_to_agent(cluster: &Cluster, agent: &Controller) -> anyhow::Result<Vec<Right>> {
    let pod = &agent.spec.template.spec;
    let home = agent.metadata.namespace.as_str();
    let mut rights = Vec::new();
    for role in serde_saphyr::from_multiple::<Role>(&ROLES.join("\n---\n"))? {
        let namespace = if role.kind == "Role" { home } else { "" };
        for rule in &role.rules {
            for group in &rule.api_groups {
                for resource in &rule.resources {
                    rights.extend(rule.verbs.iter().map(|verb| Right::new(verb, group, resource, namespace)));
                }
            }
        }
    }
    if pod.containers.iter().flat_map(|it| &it.args).any(|arg| arg == "--keep-namespaces") {
        rights.retain(|right| right.verb != "create" || right.resource != "namespaces");
    }
    let who = json!({
        "user": format!("system:serviceaccount:{home}:{}", pod.service_account_name.as_deref().unwrap_or("default")),
        "groups": ["system:authenticated", "system:serviceaccounts", format!("system:serviceaccounts:{home}")],
    });
    denied(cluster, "SubjectAccessReview", who, &rights).await
}

/// Lists the rights that somebody lacks.
async fn denied(cluster: &Cluster, kind: &str, who: Value, rights: &[Right]) -> anyhow::Result<Vec<Right>> {
    let batches = rights.chunks(BATCH).map(|batch| {
        let reviews: Vec<_> = batch.iter().map(|right| right.review(kind, who.clone())).collect();
        let list = json!({"apiVersion": "v1", "kind": "List", "items": reviews}).to_string();
        let create = ["create", "--filename=-", "--validate=false", r#"--output=jsonpath={.status.allowed}{"\n"}"#];
        async move { cluster.kubectl.tool().run(&create, list.as_bytes()).await }
    });
    let answers = join_all(batches).await.into_iter().collect::<Result<String, _>>();
    // kubectl repeats its error for each review.
    let answers =
        answers.map_err(|error| anyhow::anyhow!("{}", error.to_string().lines().next().unwrap_or_default()))?;
    anyhow::ensure!(answers.lines().count() == rights.len(), "kubectl did not answer every access review");
    let denied = rights.iter().zip(answers.lines()).filter(|(_, allowed)| *allowed != "true");
    Ok(denied.map(|(right, _)| right.clone()).collect())
}

impl std::fmt::Display for Right {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.verb, self.resource)
    }
}

impl Right {
    fn new(verb: &str, group: &str, resource: &str, namespace: &str) -> Self {
        Self { verb: verb.into(), group: group.into(), resource: resource.into(), namespace: namespace.into() }
    }

    fn review(&self, kind: &str, mut spec: Value) -> Value {
        let (resource, subresource) = self.resource.split_once('/').unwrap_or((&self.resource, ""));
        spec["resourceAttributes"] = json!({
            "verb": self.verb, "group": self.group, "resource": resource, "subresource": subresource,
            "namespace": self.namespace,
        });
        json!({"apiVersion": "authorization.k8s.io/v1", "kind": kind, "spec": spec})
    }
}

async fn enforces_policies(cluster: &Cluster) -> Result<bool, ToolError> {
    let (policies, bindings) = tokio::try_join!(
        cluster.list::<Named>("/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies"),
        cluster.list::<PolicyBinding>("/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings"),
    )?;
    let denies = |binding: &&PolicyBinding| binding.spec.validation_actions.iter().any(|action| action == "Deny");
    Ok(POLICIES.into_iter().all(|name| {
        policies.iter().any(|policy| policy.metadata.name == name)
            && bindings.iter().filter(denies).any(|binding| binding.spec.policy_name == name)
    }))
}
