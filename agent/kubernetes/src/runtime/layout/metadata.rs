//! Replaces the metadata of an object with that of the attempt.

use protocol::workload::{QUEUE_LABEL, without_server};
use serde_json::{Value, json};

use super::input::Layout;
use crate::kube::labels::REQUESTED_NAME;
use crate::runtime::objects::fields::{merge, remove};

impl Layout<'_> {
    /// Gives an object the attempt's name, namespace and labels, and removes what an earlier run has left in it.
    pub(crate) fn adopt_object(&self, object: &mut Value, name: &str) {
        object["metadata"] = self.adopted_metadata(object, name);
        remove(object, &["status"]);
    }

    /// Returns an object's metadata with another name and namespace, and with the attempt's labels.
    pub(crate) fn adopted_metadata(&self, object: &Value, name: &str) -> Value {
        let mut metadata = Value::Object(without_server(&object["metadata"]));
        merge(&mut metadata["labels"], self.labels());
        // Kueue would suspend the object until it has admitted it a second time.
        remove(&mut metadata["labels"], &[QUEUE_LABEL]);
        if self.launch.object_name.as_deref() == Some(name) && name != self.order.key.name.as_str() {
            merge(&mut metadata["annotations"], json!({REQUESTED_NAME: self.written_name()}));
        }
        metadata["name"] = json!(name);
        metadata["namespace"] = json!(self.namespace());
        metadata
    }
}
