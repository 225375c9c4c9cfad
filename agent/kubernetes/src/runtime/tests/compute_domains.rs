//! Tests of attempts with a ComputeDomain.

use protocol::control::AttemptState;
use serde_json::json;

use super::api_server::ApiServer;
use super::federations::{launched, runtime};
use super::order;

#[tokio::test]
async fn restart_fails_an_attempt_whose_domain_is_gone() {
    let pod = json!({
        "restartPolicy": "Never", "containers": [{"name": "c", "image": "i", "command": ["c"]}],
        "resourceClaims": [{"name": "channel", "resourceClaimTemplateName": "imex"}],
    });
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "b"}, "spec": {"template": {"spec": pod}}});
    let domain = json!({
        "apiVersion": "resource.nvidia.com/v1beta1", "kind": "ComputeDomain", "metadata": {"name": "fabric"},
        "spec": {"numNodes": 0, "channel": {"resourceClaimTemplate": {"name": "imex"}}},
    });
    let mut order = order(json!({"manifest": job, "objects": [domain]}), &[("workers", 1)]);
    order.spec.read_pods(&order.key.name);
    let server = ApiServer::default();
    drop(launched(&server, &order).await);
    assert_eq!(server.all("computedomains").len(), 1);

    server.remove("computedomains");
    let (next, mut events) = runtime(&server, "one");
    let mut state = next.recover_known(2).await.unwrap().remove(0).1;
    while !state.is_final() {
        state = events.recv().await.unwrap().state;
    }
    let AttemptState::Failed { message, .. } = state else { panic!("{state:?}") };
    assert!(message.contains("the agent was restarted, and ComputeDomain"), "{message}");
}
