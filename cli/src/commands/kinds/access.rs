//! The agent's rights for an added kind, and the policy that confines them. The chart has both for the built-in kinds.

use protocol::ids::Namespace;
use protocol::kinds::{KindSpec, group_of};
use serde_json::{Value, json};

/// Returns the objects for a cluster. The policy comes first, so that the rights never exist without it.
pub fn objects(kind: &KindSpec, agent: &Namespace, nodes: &Namespace) -> [Value; 4] {
    let name = format!("tidewater-agent-{}", kind.name());
    let object = |group: &str, kind: &str, mut fields: Value| {
        fields["apiVersion"] = json!(format!("{group}.k8s.io/v1"));
        fields["kind"] = json!(kind);
        fields["metadata"] = json!({"name": name});
        fields
    };
    let binding = json!({"spec": {"policyName": name, "validationActions": ["Deny"]}});
    let subjects = json!({
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "ServiceAccount", "name": "agent", "namespace": agent}],
    });
    [
        object("admissionregistration", "ValidatingAdmissionPolicy", json!({"spec": policy(kind, agent, nodes)})),
        object("admissionregistration", "ValidatingAdmissionPolicyBinding", binding),
        object("rbac.authorization", "ClusterRole", json!({"rules": rules(kind)})),
        object("rbac.authorization", "ClusterRoleBinding", subjects),
    ]
}

fn rules(kind: &KindSpec) -> Vec<Value> {
    let rule = |api_version: &str, plural: &str, verbs: &[&str]| json!({"apiGroups": [group_of(api_version)], "resources": [plural], "verbs": verbs});
    let mut verbs = vec!["create", "delete", "get", "list", "watch"];
    verbs.extend(kind.serving.as_ref().map(|_| "update"));
    let children = kind.children.iter().map(|child| rule(&child.api_version, &child.plural, &["get"]));
    [rule(&kind.api_version, &kind.plural, &verbs)].into_iter().chain(children).collect()
}

fn policy(kind: &KindSpec, agent: &Namespace, nodes: &Namespace) -> Value {
    let outside_control_planes = format!(
        "!['kube-', 'openshift-'].exists(prefix, request.namespace.startsWith(prefix)) && \
         !(request.namespace in ['{agent}', '{nodes}', 'openshift'])"
    );
    let of_an_attempt =
        "[object, oldObject].all(one, one == null || one.metadata.?labels[?'tidewater.dev/attempt'].hasValue())";
    json!({
        "matchConstraints": {"resourceRules": [{
            "apiGroups": [group_of(&kind.api_version)],
            "apiVersions": ["*"],
            "operations": ["CREATE", "DELETE", "UPDATE"],
            "resources": [kind.plural],
        }]},
        "matchConditions": [{
            "name": "is-the-agent",
            "expression": format!("request.userInfo.username == 'system:serviceaccount:{agent}:agent'"),
        }],
        "validations": [
            {
                "expression": outside_control_planes,
                "messageExpression": "'namespace ' + request.namespace + ' belongs to a control plane, so no jobs may run there'",
                "reason": "Forbidden",
            },
            {
                "expression": of_an_attempt,
                "message": "the agent may only create, change and delete the objects of its attempts",
                "reason": "Forbidden",
            },
        ],
    })
}
