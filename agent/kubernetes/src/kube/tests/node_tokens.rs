//! Tokens of node roles, and their reviews. The tests of `agent` include this file too.

use k8s_openapi::ByteString;
use serde_json::{Value, json};

use crate::kube::review::NodeTokens;

pub fn tokens() -> NodeTokens {
    NodeTokens { audience: "tidewater-agent".into(), account: "system:serviceaccount:tidewater:node".into() }
}

/// Returns a token with these claims, as a kubelet projects it.
pub fn token(claims: &Value) -> String {
    let encoded = serde_json::to_value(ByteString(claims.to_string().into_bytes())).unwrap();
    let text = encoded.as_str().unwrap().replace('+', "-").replace('/', "_").replace('=', "");
    format!("head.{text}.signature")
}

pub fn claimed(exp: u64) -> Value {
    json!({"aud": ["tidewater-agent"], "sub": "system:serviceaccount:tidewater:node", "exp": exp, "ok": "ÿÿÿ>>>"})
}

/// Returns the status of a review of a valid token of a pod on this node.
pub fn genuine(node: &str) -> Value {
    json!({
        "authenticated": true, "audiences": ["tidewater-agent"],
        "user": {"username": "system:serviceaccount:tidewater:node", "extra": {"authentication.kubernetes.io/node-name": [node]}},
    })
}
