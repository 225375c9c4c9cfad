//! Hides the fields that released clients reject. One workload with such a field would make a whole list unreadable.

use protocol::workload::{AwaitedOutcome, WorkloadSpec};

use crate::http::client::Client;

/// Returns a specification without the fields that a client doesn't know.
pub(crate) fn readable_by(client: Client, mut spec: WorkloadSpec) -> WorkloadSpec {
    if client.is_before_level_8() {
        spec.setup = None;
        for dependency in &mut spec.depends_on {
            dependency.outcome = AwaitedOutcome::Success;
        }
        if let Some(array) = &mut spec.array {
            array.max_failed = None;
            array.parameters = Default::default();
        }
    }
    if client.is_old_cli() { before_level_7(spec) } else { spec }
}

fn before_level_7(mut spec: WorkloadSpec) -> WorkloadSpec {
    if let Some(batch) = &mut spec.batch {
        batch.launcher = None;
    }
    if let Some(ray) = &mut spec.ray {
        ray.job = None;
    }
    spec.objects.retain(|object| !object.shapes_gang() && object.exposed_as().is_none());
    WorkloadSpec {
        volumes: vec![],
        pod_template: None,
        array: None,
        time_limit: None,
        hold: false,
        schedule: None,
        code: None,
        ..spec
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn previous_release_gets_only_fields_that_it_knows() {
        let array = json!({"indexes": "0", "maxFailed": 1, "parameters": [{"A": "1"}]});
        let spec = json!({"setup": "true", "dependsOn": [{"workload": "a", "outcome": "any"}], "array": array});
        let shown = readable_by(Client::Level7Cli, serde_json::from_value(spec).unwrap());
        assert_eq!(json!(shown), json!({"priority": 0, "dependsOn": [{"workload": "a"}], "array": {"indexes": "0"}}));
    }
}
