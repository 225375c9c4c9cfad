//! A manifest on its way to becoming an object of an attempt.

use protocol::control::GroupPlacement;
use protocol::kinds::KindSpec;
use serde_json::{Value, json};

use super::error::ManifestError;
use super::input::Layout;
use super::pod::priority;
use crate::runtime::objects::kind::{Kind, Manifest};

/// An object with pod templates, as its author or a translation wrote it.
pub(crate) struct Draft {
    /// The name that the object gets.
    pub name: String,
    pub object: Value,
    /// The members that the object runs, if a translation has divided the gang among several objects.
    pub members: Option<GroupPlacement>,
}

/// The manifests that a workload stands for.
pub(crate) struct Translation {
    /// Finished objects without pods. They are created first.
    pub supporting: Vec<Manifest>,
    pub drafts: Vec<Draft>,
}

impl Draft {
    /// Returns the draft of a translated object with this `spec`.
    pub(crate) fn with_spec(layout: &Layout<'_>, spec: Value) -> Self {
        let object = json!({"apiVersion": layout.kind.api_version, "kind": layout.kind.kind, "spec": spec});
        Self { name: layout.object_name(), object, members: None }
    }

    pub(crate) fn into_manifest(self, kind: &KindSpec) -> Manifest {
        Manifest { kind: Kind::named(&kind.names()), name: self.name, object: self.object }
    }
}

impl Layout<'_> {
    /// Returns the workload's own manifest, in which references to other objects lead to those of the attempt.
    pub(crate) fn submitted_draft(&self) -> Result<Draft, ManifestError> {
        let spec = &self.order.spec;
        if let Some(withheld) = spec.objects.iter().find(|own| own.content.is_none() && own.digest.is_empty()) {
            return Err(ManifestError::Withheld(format!("{:?} {}", withheld.kind, withheld.name)));
        }
        let mut object = spec.pod_source().unwrap_or_default();
        self.use_own_config_maps(&mut object);
        priority::replace_classes(Some(self.kind), &mut object, &self.rules.priority_classes);
        self.use_own_claim_templates(&mut object);
        self.adapt_to_name(&mut object);
        Ok(Draft { name: self.object_name(), object, members: None })
    }
}
