//! The result of the layout.

use std::collections::BTreeMap;

use protocol::control::GroupPlacement;
use protocol::ids::GroupName;
use serde_json::Value;

use super::definition::Defined;
use super::gang::Gang;
use crate::runtime::objects::kind::{Kind, Manifest};

/// All objects of an attempt.
#[derive(Debug, Clone, PartialEq)]
pub struct Manifests {
    /// The hook that the definition of its kind names.
    pub hook_name: Option<protocol::kinds::Hook>,
    /// The roles of its groups.
    pub(crate) gang: Gang,
    /// The namespace of all objects.
    pub namespace: String,
    /// True if a person wrote the main object.
    pub is_submitted_manifest: bool,
    /// True if each pod gets its planned node.
    pub follows_plan: bool,
    /// The placement, if its pods are not pinned only because the planner lacks some of their rules. Otherwise empty.
    pub unpinned: Vec<GroupPlacement>,
    /// The Secrets for the attempt's tokens, which are still empty. They are created first.
    pub tokens: Vec<Manifest>,
    /// The Secret that its kind needs, such as that with the token of a Ray cluster.
    pub kind_secret: Option<Manifest>,
    /// The objects that came with the main object. They are created before it.
    pub companions: Vec<Manifest>,
    /// The other objects, in the order in which they are created.
    pub objects: Vec<Manifest>,
    /// One pod of each sort that controllers will create, for dry runs.
    pub samples: Vec<Manifest>,
    /// The number of pods in each group of the complete gang.
    pub members: BTreeMap<GroupName, u32>,
    /// The number of guards in each pod of a group.
    pub guards: BTreeMap<GroupName, u32>,
    /// The names that the operator derives from the main object.
    pub derived_names: Vec<(Kind, String)>,
    /// The UID of the submitted object once it exists, if its name is not unique to the attempt.
    pub uid: Option<String>,
    /// The definition of its kind, unless a hook judges the attempt.
    pub(crate) defined: Option<Box<Defined>>,
}

impl Manifests {
    /// Drops what is only needed to create the objects. Thousands of attempts live at once, and an
    /// object takes tens of KiB.
    pub fn once_created(mut self) -> Self {
        self.companions = vec![];
        self.objects.iter_mut().for_each(|manifest| manifest.object = Value::Null);
        // Quotas are checked for the pods that a driver creates later.
        if !self.gang.has_driver {
            self.samples = vec![];
        }
        self
    }

    /// Returns the objects whose status shows the attempt's progress.
    pub fn owners(&self) -> impl Iterator<Item = &Manifest> {
        let root = self.root().map(|root| root.kind);
        self.objects
            .iter()
            .filter(move |m| m.kind == Kind::Pod || Kind::OWNERS.contains(&m.kind) || Some(m.kind) == root)
    }

    /// Returns the names that must be free for the main object, beginning with its own.
    pub fn needed_names(&self) -> Vec<(Kind, String)> {
        let own = self.objects.last().map(|main| (main.kind, main.name.clone()));
        let names = own.into_iter().chain(self.derived_names.iter().cloned());
        // A written name becomes part of a URL. No object has an invalid one.
        names.filter(|(_, name)| protocol::kubernetes::is_dns_name(name)).collect()
    }

    /// Returns the submitted object, if a definition describes its kind.
    pub fn root(&self) -> Option<&Manifest> {
        self.objects.last().filter(|_| self.defined.is_some())
    }

    /// Returns [`Self::uid`] if this is the submitted object.
    pub fn uid_of(&self, kind: Kind, name: &str) -> Option<&str> {
        self.uid.as_deref().filter(|_| self.owners().any(|owner| owner.kind == kind && owner.name == name))
    }

    /// Returns true for an object with the name of the submitted one and another UID.
    pub fn is_copy(&self, kind: Kind, name: &str, uid: Option<&str>) -> bool {
        self.uid_of(kind, name).zip(uid).is_some_and(|(own, found)| own != found)
    }

    /// Returns the pod that the agent creates itself, without a controller.
    pub fn own_pod(&self) -> Option<&Manifest> {
        self.objects.iter().find(|m| m.kind == Kind::Pod)
    }
}
