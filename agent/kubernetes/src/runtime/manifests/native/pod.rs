//! Adapts pod templates that a person wrote.

use protocol::control::GroupPlacement;
use protocol::kubernetes::{GPU, SLICE};
use protocol::workload::DEFAULT_REQUESTS_ANNOTATION;
use serde_json::{Value, json};

use super::super::claims::add_claims;
use super::super::error::ManifestError;
use super::super::fields::{list, map, member_variable, merge, push, remove};
use super::super::guard::DefaultCommand;
use super::super::layout::{Layout, PodSecurity};
use super::super::nodes::{PREFERRED, REQUIRED, keep_node};
use super::priority::note_replaced;

impl Layout<'_> {
    /// Makes a template one of a group's pods. `default` is the command of the first container if
    /// it has none. `env` are variables beyond those of every member.
    pub(super) fn adapt_template(
        &self,
        template: &mut Value,
        placement: &GroupPlacement,
        member_name: &str,
        default: DefaultCommand<'_>,
        env: Vec<Value>,
    ) -> Result<(), ManifestError> {
        self.rename_devices(template, placement);
        self.set_environment(template, placement, member_name, env);
        if self.order.spec.defined_kind().is_none() {
            self.limit_restarts(template);
        }
        self.yield_to_limit_range(template);
        self.set_affinity(template, placement);
        let pods = self.pod_metadata(placement.group.as_str());
        merge(&mut template["metadata"]["labels"], pods["labels"].clone());
        merge(&mut template["metadata"]["annotations"], pods["annotations"].clone());
        keep_node(template);
        self.bind(template, placement);
        self.apply_pod_security(template);
        note_replaced(template, &self.rules.priority_classes);
        if template["spec"]["priorityClassName"].is_null() {
            self.set_priority(template);
        }
        if template["spec"]["schedulerName"].is_null() {
            self.set_scheduler(template);
        }
        self.mount_secrets(template);
        self.mount_tokens(template);
        self.set_grace_period(template, placement);
        self.add_guards(template, placement, default)?;
        self.add_code(template, placement)
    }

    /// Leaves restarts to the coordinator, except those that a Job's policy counts.
    fn limit_restarts(&self, template: &mut Value) {
        let restarts = self.gang.job.as_ref().is_some_and(|rules| rules.restarts_on_failure);
        map(&mut template["spec"])
            .insert("restartPolicy".to_owned(), json!(if restarts { "OnFailure" } else { "Never" }));
        if self.gang.job.is_none() {
            remove_restart_rules(template);
        }
    }

    /// Sets the variables of all containers. Tidewater's and the workload's take precedence over
    /// the template's.
    fn set_environment(&self, template: &mut Value, placement: &GroupPlacement, member_name: &str, env: Vec<Value>) {
        let own = env.into_iter().chain([member_variable(member_name)]).collect();
        let ours = self.environment(placement, own);
        for kind in ["initContainers", "containers"] {
            let containers = template["spec"][kind].as_array_mut();
            for container in containers.into_iter().flatten() {
                let env = list(&mut container["env"]);
                env.retain(|variable| ours.iter().all(|own| own["name"] != variable["name"]));
                // A variable can only refer to those before it, and the template's may refer to
                // these.
                env.splice(..0, ours.iter().cloned());
                if container["imagePullPolicy"].is_null() {
                    self.set_pull_policy(container);
                }
            }
        }
    }

    /// Removes Tidewater's default requests for resources that get others from the namespace.
    fn yield_to_limit_range(&self, template: &mut Value) {
        let defaults = template["metadata"]["annotations"][DEFAULT_REQUESTS_ANNOTATION].as_str().unwrap_or_default();
        let replaced = self.rules.defaulted.iter().map(String::as_str);
        let replaced: Vec<&str> = replaced.filter(|resource| defaults.split(',').any(|own| own == *resource)).collect();
        if let Some(requests) = template.pointer_mut("/spec/containers/0/resources/requests") {
            remove(requests, &replaced);
        }
    }

    /// Completes the security contexts with what the namespace requires.
    fn apply_pod_security(&self, template: &mut Value) {
        if self.rules.security == PodSecurity::Usual {
            return;
        }
        let fill = |into: &mut Value, more: Value| {
            let more = more.as_object().cloned().unwrap_or_default();
            let into = map(into);
            more.into_iter().for_each(|(name, value)| {
                into.entry(name).or_insert(value);
            });
        };
        fill(&mut template["spec"]["securityContext"], self.pod_security());
        for kind in ["initContainers", "containers"] {
            for container in template["spec"][kind].as_array_mut().into_iter().flatten() {
                fill(&mut container["securityContext"], self.container_security());
            }
        }
    }

    /// Requests devices under the names that their nodes use, or by claims.
    fn rename_devices(&self, template: &mut Value, placement: &GroupPlacement) {
        let Some(devices) = self.devices.get(&placement.group) else { return };
        let claims = self.container_claims(placement);
        if let Some(claims) = self.pod_claims(placement) {
            add_claims(&mut template["spec"]["resourceClaims"], &claims);
        }
        for kind in ["initContainers", "containers"] {
            for container in template["spec"][kind].as_array_mut().into_iter().flatten() {
                let mut asks = false;
                for part in ["requests", "limits"] {
                    let Some(amounts) = container["resources"][part].as_object_mut() else { continue };
                    let asked: Vec<String> =
                        amounts.keys().filter(|name| *name == GPU || name.starts_with(SLICE)).cloned().collect();
                    for name in asked {
                        asks = true;
                        if let Some(units) = amounts.remove(&name).filter(|_| claims.is_none()) {
                            amounts.insert(devices.resource.clone(), units);
                        }
                    }
                }
                // The pod has one claim for all its devices. Each container that requested some may
                // use them.
                if let Some(claims) = claims.as_ref().filter(|_| asks) {
                    add_claims(&mut container["resources"]["claims"], claims);
                }
            }
        }
    }

    /// Adds the affinity and tolerations of the placement. The template's own restrictions stay.
    pub(in super::super) fn set_affinity(&self, template: &mut Value, placement: &GroupPlacement) {
        let decided = self.affinity(placement);
        let spec = &mut template["spec"];
        let tolerations = list(&mut spec["tolerations"]);
        for toleration in self.tolerations(Some(placement)) {
            if !tolerations.contains(&toleration) {
                tolerations.push(toleration);
            }
        }
        let affinity = map(&mut spec["affinity"]);
        let node = affinity.entry("nodeAffinity").or_insert_with(|| json!({}));
        let ours = &decided["nodeAffinity"];
        if let Some(preferred) = ours[PREFERRED].as_array() {
            push(&mut node[PREFERRED], preferred.iter().cloned());
        }
        if let Some(our_terms) = ours[REQUIRED]["nodeSelectorTerms"].as_array() {
            let terms = list(&mut node[REQUIRED]["nodeSelectorTerms"]);
            if terms.is_empty() {
                terms.push(json!({}));
            }
            // A node must match one of the template's terms and one of ours.
            *terms = terms.iter().flat_map(|term| our_terms.iter().map(|ours| both(term, ours))).collect();
        }
        if let Some(apart) = decided["podAntiAffinity"][REQUIRED].as_array() {
            let pods = affinity.entry("podAntiAffinity").or_insert_with(|| json!({}));
            push(&mut pods[REQUIRED], apart.iter().cloned());
        }
    }
}

/// Returns a term with the conditions of two others.
fn both(first: &Value, second: &Value) -> Value {
    let mut term = first.clone();
    for kind in ["matchExpressions", "matchFields"] {
        if let Some(conditions) = second[kind].as_array() {
            push(map(&mut term).entry(kind).or_insert(Value::Null), conditions.iter().cloned());
        }
    }
    term
}

/// Removes the rules by which a kubelet would restart a failed container for ever. Sidecars stay sidecars.
fn remove_restart_rules(template: &mut Value) {
    for kind in ["initContainers", "containers"] {
        for container in template["spec"][kind].as_array_mut().into_iter().flatten() {
            if kind == "containers" || container["restartPolicy"] != "Always" {
                remove(container, &["restartPolicy", "restartPolicyRules"]);
            }
        }
    }
}
