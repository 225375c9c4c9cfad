//! Lays a workload's `podTemplate` over the pods that Tidewater makes for it. Mappings are merged, lists
//! are appended to, and other values replace Tidewater's defaults. Whatever Tidewater relies on was
//! rejected on submission (`protocol/types/src/workload/native/template/rules.rs`), or is set afterwards.

use protocol::control::GroupPlacement;
use protocol::kubernetes::remove_nulls;
use protocol::workload::{MAIN_CONTAINER, WorkloadSpec, is_fixed};
use serde_json::{Value, json};

use super::claims::keep_used_claims;
use crate::runtime::layout::input::Layout;
use crate::runtime::objects::fields::{list, map, push, remove, variable};

/// The fields that a pod needs to run in the workload's place, without being one of its members.
const OF_ALL_PODS: [&str; 8] = [
    "affinity",
    "dnsConfig",
    "dnsPolicy",
    "imagePullSecrets",
    "nodeSelector",
    "securityContext",
    "serviceAccountName",
    "tolerations",
];
/// The beginnings of Tidewater's variables that describe the main container only.
const OF_MAIN_ONLY: [&str; 2] = ["TIDEWATER_TOKEN_FILE", "TIDEWATER_GPU_SHARE"];

fn overlay_of(workload: &WorkloadSpec) -> Option<Value> {
    let mut overlay = workload.pod_template.as_ref()?.object();
    remove_nulls(&mut overlay);
    Some(overlay)
}

/// Returns the service account that a workload's pod template names.
pub(crate) fn service_account(workload: &WorkloadSpec) -> Option<String> {
    let overlay = overlay_of(workload)?;
    overlay["spec"]["serviceAccountName"].as_str().filter(|name| !name.is_empty()).map(str::to_owned)
}

impl Layout<'_> {
    /// Lays the workload's template over that of a group, which has only its main container so far.
    pub(crate) fn apply_overlay(&self, template: &mut Value, placement: &GroupPlacement) {
        let Some(mut overlay) = overlay_of(&self.order.spec) else { return };
        self.use_own_claim_templates(&mut overlay);
        let mut spec = map(&mut overlay["spec"]).clone();
        let mut take = |field: &str| std::mem::take(list(&mut spec.remove(field).unwrap_or_default()));
        let mut others = take("initContainers");
        let main = &mut template["spec"]["containers"][0];
        let identity = self.identity_variables(main);
        for mut container in take("containers") {
            if container["name"] == MAIN_CONTAINER {
                add_to_main(main, container, placement);
            } else {
                // A pod with a plain second container would never end.
                container["restartPolicy"] = json!("Always");
                others.push(container);
            }
        }
        if let Some(claims) = spec.get_mut("resourceClaims").filter(|_| is_fixed(&placement.group)) {
            // Kubernetes would allocate the main container's devices, although it does not get them.
            keep_used_claims(claims, &others);
        }
        if !others.is_empty() {
            template["spec"]["initContainers"] =
                others.into_iter().map(|own| self.other_container(own, &identity)).collect();
        }
        if service_account(&self.order.spec).is_some() {
            // A job that names an account wants its token, unless the account or the template says otherwise.
            remove(&mut template["spec"], &["automountServiceAccountToken"]);
        }
        lay_over(&mut template["spec"], Value::Object(spec));
        if template["spec"]["hostNetwork"] == true && template["spec"]["dnsPolicy"].is_null() {
            // Such pods would ask the node's resolver, which doesn't know the names by which members meet.
            template["spec"]["dnsPolicy"] = json!("ClusterFirstWithHostNet");
        }
        add_metadata(template, &overlay);
    }

    /// Gives a pod that is no member what it needs to pull the workload's image and to find a node.
    pub(crate) fn apply_overlay_to_helper(&self, template: &mut Value) {
        let Some(mut overlay) = overlay_of(&self.order.spec) else { return };
        map(&mut overlay["spec"]).retain(|field, _| OF_ALL_PODS.contains(&field.as_str()));
        lay_over(&mut template["spec"], overlay["spec"].take());
        add_metadata(template, &overlay);
    }

    /// Returns the main container's variables that tell which member of which attempt it is. Guards need them.
    fn identity_variables(&self, main: &Value) -> Vec<Value> {
        let is_identity = |name: &str| {
            let is_own = name.starts_with("TIDEWATER_") && !OF_MAIN_ONLY.iter().any(|prefix| name.starts_with(prefix));
            is_own || self.order.spec.is_rendezvous_variable(name)
        };
        let all = main["env"].as_array().into_iter().flatten();
        all.filter(|variable| variable["name"].as_str().is_some_and(is_identity)).cloned().collect()
    }

    /// Completes a sidecar or an init container.
    fn other_container(&self, own: Value, identity: &[Value]) -> Value {
        let mut container = json!({"env": identity, "securityContext": self.container_security()});
        // Images that are built for GPUs request all GPUs of the node.
        push(&mut container["env"], [variable("NVIDIA_VISIBLE_DEVICES", "void")]);
        self.set_pull_policy(&mut container);
        lay_over_container(&mut container, own);
        container
    }
}

fn add_to_main(main: &mut Value, mut additions: Value, placement: &GroupPlacement) {
    remove(&mut additions, &["name"]);
    if is_fixed(&placement.group) {
        // Devices such as RDMA adapters are for the members that compute.
        remove(&mut additions, &["resources"]);
    }
    lay_over_container(main, additions);
}

fn lay_over_container(container: &mut Value, mut own: Value) {
    if let Some(Value::Array(variables)) = own.get_mut("env") {
        // Tidewater's take precedence. They come first, so that the template's can refer to them.
        let existing = list(&mut container["env"]);
        variables.retain(|variable| existing.iter().all(|other| other["name"] != variable["name"]));
    }
    let security = &own["securityContext"];
    let mut added = security["capabilities"]["add"].as_array().into_iter().flatten();
    if security["privileged"] == true || added.any(|name| name == "SYS_ADMIN" || name == "CAP_SYS_ADMIN") {
        // Kubernetes rejects the combination. The cluster's pod policy decides whether it is allowed.
        remove(&mut container["securityContext"], &["allowPrivilegeEscalation"]);
    }
    lay_over(container, own);
}

/// Adds labels and annotations. Those of Tidewater and of the agent's settings stay.
fn add_metadata(template: &mut Value, overlay: &Value) {
    for part in ["labels", "annotations"] {
        for (key, value) in overlay["metadata"][part].as_object().into_iter().flatten() {
            map(&mut template["metadata"][part]).entry(key).or_insert_with(|| value.clone());
        }
    }
}

fn lay_over(base: &mut Value, overlay: Value) {
    match (base, overlay) {
        (Value::Object(base), Value::Object(overlay)) => {
            for (field, value) in overlay {
                lay_over(base.entry(field).or_insert(Value::Null), value);
            }
        }
        (Value::Array(base), Value::Array(overlay)) => base.extend(overlay),
        (base, overlay) => *base = overlay,
    }
}
