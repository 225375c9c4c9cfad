//! The common parts of `spec.batch` and the sections of the other frameworks.

use std::fmt;

use super::{GroupSpec, HeadSpec};

/// A workload that is described without a manifest.
pub(super) struct Section<'a> {
    /// The path of the section, such as `spec.batch`.
    pub field: &'static str,
    pub image: Option<&'a str>,
    /// The name and the resources of the single member that coordinates the others.
    pub head: Option<(&'static str, &'a HeadSpec)>,
    pub groups: &'a [GroupSpec],
    pub groups_field: GroupsField,
    /// The reason why the groups can't be elastic, or `None` if they can.
    pub why_not_elastic: Option<&'static str>,
}

/// The parts of a section that can be changed without knowing its framework.
pub(super) struct SectionMut<'a> {
    pub image: &'a mut Option<String>,
    pub head: Option<&'a mut HeadSpec>,
    pub groups: &'a mut [GroupSpec],
    /// The words of the command in which `$(NAME)` is replaced.
    pub words: &'a mut [String],
}

/// The field with the groups of a section.
#[derive(Clone, Copy)]
pub(super) struct GroupsField {
    pub path: &'static str,
    /// False if the field is a single group.
    pub is_list: bool,
}

impl GroupsField {
    /// Returns the path of one group.
    pub(super) fn entry(self, index: usize) -> impl fmt::Display {
        fmt::from_fn(move |f| if self.is_list { write!(f, "{}[{index}]", self.path) } else { f.write_str(self.path) })
    }
}
