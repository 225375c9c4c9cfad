//! Tests of what the errors of an API server mean for a retry.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::time::{Duration, Instant};

use protocol::errors::FailureClass;
use serde_json::{Value, json};

use crate::kube::{Access, connect};
use crate::runtime::api_client::{ApiClient, ErrorKind, RequestError};

fn forbidden(message: &str, details: Value) -> ErrorKind {
    let status = json!({"code": 403, "message": format!("pods \"p\" is forbidden: {message}"), "details": details});
    RequestError::Rejected(serde_json::from_value(status).unwrap()).kind()
}

#[test]
fn admission_denial_is_user_error() {
    for message in [
        "maximum cpu usage per Container is 2, but limit is 4",
        "failed quota: limited: must specify limits.memory for: main",
        "ValidatingAdmissionPolicy 'p' with binding 'p' denied request: ask the platform team",
    ] {
        assert_eq!(forbidden(message, Value::Null), ErrorKind::Permanent(FailureClass::User), "{message}");
    }
}

#[test]
fn rbac_and_terminating_namespace_are_infrastructure_errors() {
    let transient = ErrorKind::TransientAtStart(FailureClass::Infrastructure);
    assert_eq!(forbidden("User \"agent\" cannot create resource \"pods\"", Value::Null), transient);
    let details = json!({"causes": [{"reason": "NamespaceTerminating"}]});
    assert_eq!(forbidden("unable to create new content in namespace a", details), transient);
}

#[test]
fn missing_service_account_counts_as_missing_object() {
    let message = "error looking up service account a/trainer: serviceaccount \"trainer\" not found";
    assert_eq!(forbidden(message, Value::Null), ErrorKind::MissingObject);
}

#[tokio::test]
async fn send_waits_for_retry_after_before_failing() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "here",
        "clusters": [{"name": "c", "cluster": {"server": format!("http://{}", listener.local_addr().unwrap())}}],
        "users": [{"name": "u", "user": {}}],
        "contexts": [{"name": "here", "context": {"cluster": "c", "user": "u"}}],
    });
    std::thread::spawn(move || {
        let (mut tcp, _) = listener.accept().unwrap();
        assert!(tcp.read(&mut [0; 4096]).unwrap() > 0);
        tcp.write_all(b"HTTP/1.1 429 Too Many Requests\r\nretry-after: 1\r\ncontent-length: 0\r\n\r\n").unwrap();
    });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("kubeconfig");
    std::fs::write(&file, config.to_string()).unwrap();
    let client = connect(&Access::Kubeconfig { file, context: None }).await.unwrap();
    let (api, sent) = (ApiClient::new(client.clone(), Duration::from_secs(30)), Instant::now());
    let request = http::Request::get("/version").body(Vec::new()).unwrap();
    assert!(api.send(client.request_text(request)).await.is_err());
    assert!(sent.elapsed() >= Duration::from_secs(1));
}

#[test]
fn failed_admission_plugin_is_retried() {
    for cause in [
        "the server was unable to return a response in the time allotted, but may still be processing the request",
        "not yet ready to handle request",
        "error looking up service account team/train: etcdserver: leader changed",
    ] {
        assert_eq!(forbidden(cause, Value::Null), ErrorKind::Transient, "{cause}");
    }
    let denied = "admission webhook \"policy\" denied the request: activeTimeout: must be set";
    assert_eq!(forbidden(denied, Value::Null), ErrorKind::Permanent(FailureClass::User));
}
