//! What is known about the owners between an attempt's object and its pods.

use std::collections::BTreeMap;

use crate::runtime::objects::kind::Kind;

/// The known owners of an attempt's pods, by UID.
pub type Lineage = BTreeMap<String, Ancestry>;

/// The relation of a pod's owner to the attempt's object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ancestry {
    /// It descends from that object.
    Own(Kind),
    /// Its chain ends elsewhere, or leads through this kind, which the definition does not list.
    Foreign(Option<String>),
    /// It was deleted before its chain could be followed.
    Gone,
}
