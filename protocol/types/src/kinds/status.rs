//! Reads the status of an object, and writes one for Kubernetes clients by the same rules.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Pointer, Predicate, set_at};

/// How the status of a kind reads. Each list holds if one of its entries does. Its first entry is also what kubectl shows
/// for a workload in that state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StatusRules {
    /// It has succeeded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub succeeded: Vec<Predicate>,
    /// It has failed, and its operator has given up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<Predicate>,
    /// It can serve requests. By default that is once all its pods are ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ready: Vec<Predicate>,
    /// It waits. This is only shown, for a workload that does not run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<Predicate>,
    /// The field that explains a failure. By default it is the message of the condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<Pointer>,
}

impl StatusRules {
    /// Returns the operator's words for a failure, or `None` if the object has not failed.
    pub fn failure(&self, object: &Value) -> Option<String> {
        let failed = self.failed.iter().find(|predicate| predicate.holds(object, ""))?;
        let condition = failed.true_condition(object).unwrap_or(&Value::Null);
        let state = failed.field.as_ref().and_then(|field| field.get(object, ""));
        let message = self.message.as_ref().and_then(|field| field.get(object, ""));
        let parts = [state.unwrap_or(&condition["reason"]), message.unwrap_or(&condition["message"])];
        Some(parts.into_iter().filter_map(Value::as_str).filter(|text| !text.is_empty()).collect::<Vec<_>>().join(": "))
    }

    /// Removes the outcome from an object's status: only the workload's own end is final, since an attempt may be retried.
    pub fn clear_outcome(&self, object: &mut Value) {
        self.succeeded.iter().chain(&self.failed).for_each(|predicate| predicate.retract(object));
    }

    /// Gives an object the status that one of these lists stands for. `details` are the other fields of a condition.
    pub fn show(&self, state: &[Predicate], object: &mut Value, details: &Value) {
        // A condition and a field may both be there for clients to read.
        let first_condition = state.iter().find(|predicate| predicate.condition.is_some());
        let first_field = state.iter().find(|predicate| predicate.field.is_some());
        for predicate in first_condition.into_iter().chain(first_field) {
            predicate.establish(object, details);
        }
        if let Some(field) = &self.message {
            set_at(object, field.as_str(), details["message"].clone());
        }
    }
}
