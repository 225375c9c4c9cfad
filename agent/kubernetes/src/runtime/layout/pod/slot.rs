//! What a kind tells the layout about one of its pod templates.

use protocol::control::GroupPlacement;
use serde_json::Value;

use crate::runtime::layout::error::ManifestError;
use crate::runtime::objects::fields::literal;
use crate::runtime::objects::fields::member_variable;

/// The field to name if a container has no command.
pub(super) const MANIFEST_COMMAND: &str = "the command of a container in spec.manifest";

/// The template of one group's pods within an object.
pub(crate) struct PodSlot {
    /// The JSON pointer of the template.
    pub pointer: String,
    pub placement: GroupPlacement,
    /// The variables beyond those of every member.
    pub env: Vec<Value>,
    /// The command that a guard or a setup starts if the first container has none.
    pub default_command: DefaultCommand,
    /// The name of a pod for a dry run. `None` if the agent creates the pod itself.
    pub sample_name: Option<String>,
    /// True if a translated template gets more than Kubernetes' default shared memory.
    pub needs_shared_memory: bool,
    /// False if the kind distributes the uploaded code itself.
    pub needs_code: bool,
}

/// The command of a container whose manifest has none.
pub(crate) enum DefaultCommand {
    /// The command that the image or the operator runs.
    Known(Vec<String>),
    /// The command is unknown, and this field would define it.
    Unknown(&'static str),
}

impl DefaultCommand {
    /// Returns a container's own command, or else this one.
    pub(super) fn for_container(&self, container: &Value) -> Result<Vec<Value>, ManifestError> {
        match (container["command"].as_array(), self) {
            (Some(command), _) => Ok(command.clone()),
            (None, Self::Known(words)) => Ok(words.iter().map(|word| literal(word).into()).collect()),
            (None, Self::Unknown(field)) => Err(ManifestError::NoCommand { field }),
        }
    }
}

impl PodSlot {
    /// Returns the slot of members that are named after their group.
    pub(crate) fn new(pointer: &str, placement: &GroupPlacement) -> Self {
        Self {
            pointer: pointer.to_owned(),
            placement: placement.clone(),
            env: vec![member_variable(placement.group.as_str())],
            default_command: DefaultCommand::Unknown(MANIFEST_COMMAND),
            sample_name: None,
            needs_shared_memory: placement.each.gpu_milli > 0,
            needs_code: true,
        }
    }
}
