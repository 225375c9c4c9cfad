//! Tests of the namespaces in which jobs may run.

use agent_runtime::{Devices, Runtime};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::CommandNumber;
use serde_json::json;
use tokio::sync::mpsc;

use super::api_server::ApiServer;
use super::order;
use crate::runtime::KubernetesRuntime;
use crate::runtime::settings::KubernetesSettings;

#[tokio::test]
async fn control_plane_namespaces_reject_jobs() {
    for namespace in ["kube-system", "tidewater", "tidewater-nodes", "own"] {
        let server = ApiServer::default();
        server.put("namespaces", json!({"metadata": {"name": namespace}}));
        let (told, mut events) = mpsc::channel(100);
        let settings =
            KubernetesSettings { own_namespace: "own".into(), ..KubernetesSettings::new("c".parse().unwrap()) };
        let runtime = KubernetesRuntime::new(server.client(), settings, told);
        runtime.recover_known(1).await.unwrap();
        let group = json!({"count": 1, "cpu": "1", "memory": "1Gi"});
        let mut order = order(json!({"batch": {"image": "i", "command": ["c"], "groups": [group]}}), &[("workers", 1)]);
        order.key.namespace = namespace.parse().unwrap();
        runtime.start(CommandNumber(1), &order, &Devices::default()).await.unwrap();
        let state = events.recv().await.unwrap().state;
        let AttemptState::Failed { class: FailureClass::User, message, .. } = state else { panic!("{state:?}") };
        assert!(message.contains(namespace) && message.contains("belongs to a control plane"), "{message}");
        assert!(server.all("jobs").is_empty());
    }
}
