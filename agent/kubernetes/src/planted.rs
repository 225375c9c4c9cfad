//! Bugs that the simulation of Kubernetes has to find. Only test builds have this file. They change
//! the agent's requests to the API server.

use http::Method;
use serde_json::Value;

use crate::simulated::ApiRequest;

/// The planted bugs of the Kubernetes mode, which another simulation has to find. They change the
/// requests that an agent sends to its API server.
pub const KUBERNETES_BUGS: &[(&str, &str)] = &[
    ("steal-lease", "the Lease is replaced without its version, so two replicas can acquire it"),
    ("skip-records", "attempts are launched without a record"),
    ("no-grace", "pods are deleted without a grace period, so their objects vanish before their containers"),
    ("overlook-objects", "an attempt counts as gone while its objects still exist"),
];

/// The metadata of an object that was never written.
const WRITTEN: &str = r#"{"metadata": {"uid": "00000000-0000-0000-0000-000000000001", "resourceVersion": "1"}}"#;
const EMPTY_LIST: &str = r#"{"metadata": {"resourceVersion": "1"}, "items": []}"#;

/// Changes a request to the API server, as the selected bug does. The error is the response to one
/// that is not sent.
pub(crate) fn api_request(mut request: ApiRequest) -> Result<ApiRequest, &'static str> {
    let ApiRequest { method, uri, body, .. } = &mut request;
    match protocol::planted::selected() {
        Some("steal-lease") if *method == Method::PUT && uri.contains("/leases/") => {
            change(body, |lease| lease["metadata"]["resourceVersion"] = Value::Null);
        }
        Some("no-grace") if *method == Method::DELETE && uri.contains("/pods") => {
            change(body, |options| options["gracePeriodSeconds"] = Value::from(0));
        }
        Some("skip-records") if *method == Method::POST && uri.contains("/configmaps") => return Err(WRITTEN),
        // Only lists of an ended attempt's objects select a single attempt.
        Some("overlook-objects") if *method == Method::GET && uri.contains("attempt%3D") => return Err(EMPTY_LIST),
        _ => {}
    }
    Ok(request)
}

fn change(body: &mut Vec<u8>, change: impl FnOnce(&mut Value)) {
    if let Ok(mut object) = serde_json::from_slice(body) {
        change(&mut object);
        *body = object.to_string().into_bytes();
    }
}
