//! Runs `spec.setup` in a member's first container. An init container would not do: its files stay in its own image.

use agent_runtime::setup::command_prefix;
use serde_json::{Value, json};

use super::slot::PodSlot;
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::input::Layout;
use crate::runtime::objects::fields::literal;

impl Layout<'_> {
    pub(super) fn add_setup(&self, template: &mut Value, slot: &PodSlot) -> Result<(), ManifestError> {
        let Some(setup) = &self.order.spec.setup else { return Ok(()) };
        let container = &mut template["spec"]["containers"][0];
        let command = slot.default_command.for_container(container)?;
        container["command"] = command_prefix(setup).iter().map(|word| json!(literal(word))).chain(command).collect();
        Ok(())
    }
}
