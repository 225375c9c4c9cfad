//! The security contexts of pods and containers.

use serde_json::{Value, json};

use crate::runtime::layout::input::{Layout, PodSecurity};
use crate::runtime::objects::fields::{for_each_container, map};

impl Layout<'_> {
    /// Returns a container's security context. Images define the rest, unless the namespace
    /// requires more.
    pub(crate) fn container_security(&self) -> Value {
        match self.rules.security {
            PodSecurity::Usual => json!({"allowPrivilegeEscalation": false}),
            PodSecurity::Restricted => json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}),
        }
    }

    /// Returns a pod's security context.
    pub(crate) fn pod_security(&self) -> Value {
        let mut context = json!({"seccompProfile": {"type": "RuntimeDefault"}});
        if self.rules.security == PodSecurity::Restricted {
            context["runAsNonRoot"] = json!(true);
        }
        context
    }

    /// Completes the security contexts with what the namespace requires.
    pub(crate) fn apply_pod_security(&self, template: &mut Value) {
        if self.rules.security == PodSecurity::Restricted {
            add_missing(&mut template["spec"]["securityContext"], &self.pod_security());
            for_each_container(template, |container| {
                add_missing(&mut container["securityContext"], &self.container_security())
            });
        }
    }
}

fn add_missing(context: &mut Value, defaults: &Value) {
    for (name, value) in defaults.as_object().into_iter().flatten() {
        map(context).entry(name).or_insert_with(|| value.clone());
    }
}
