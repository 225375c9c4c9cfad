//! Replaces the metadata of an object that a person wrote.

use protocol::workload::{QUEUE_LABEL, without_server};
use serde_json::{Value, json};

use super::super::super::labels::REQUESTED_NAME;
use super::super::fields::{merge, remove};
use super::super::layout::Layout;

impl Layout<'_> {
    /// Returns an object's metadata with another name and namespace, and with additional labels.
    pub(super) fn native_metadata(&self, object: &Value, name: &str, labels: Value) -> Value {
        let mut metadata = Value::Object(without_server(&object["metadata"]));
        merge(&mut metadata["labels"], labels);
        // Kueue would suspend the object until it has admitted it a second time.
        remove(&mut metadata["labels"], &[QUEUE_LABEL]);
        if self.recorded_name == Some(name) && name != self.order.key.name.as_str() {
            merge(&mut metadata["annotations"], json!({REQUESTED_NAME: self.written_name()}));
        }
        metadata["name"] = json!(name);
        metadata["namespace"] = json!(self.namespace());
        metadata
    }
}
