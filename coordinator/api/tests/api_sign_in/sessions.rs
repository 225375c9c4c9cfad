//! The life of credentials and bindings, and their traces in the audit log.

use protocol::control::AttemptState;
use serde_json::{Value, json};

use super::{Site, job, object};

#[tokio::test]
async fn streams_end_with_binding_token_or_session() {
    let site = Site::start().await;
    let alice = site.user("alice", "submitter", json!({"namespaces": ["team-a"]})).await;
    let ray = json!({"ray": {"entrypoint": "run", "head": {"cpu": 1, "memory": "2Gi"}}});
    site.create("namespaces/team-a/workloads", object("Workload", "ray", ray)).await;
    site.core.place().await;
    site.core.report("team-a/ray", AttemptState::Running).await;
    site.create("namespaces/team-a/workloads", job("queued", json!({}))).await;
    site.core.set(|switches| switches.page = Some("hello"));
    let (robot, leaving) = (site.create_token(&site.root, json!({"name": "alice"})).await, site.token("alice"));
    let mut claims = site.issuer.claims("alice", &[]);
    claims["exp"] = json!(access::now() + 4);
    let ends = [
        (site.issuer.sign(&claims), None),
        (robot, Some((&site.root, "DELETE", "/auth/tokens/alice"))),
        (leaving.clone(), Some((&leaving, "POST", "/auth/logout"))),
        (alice, Some((&site.root, "DELETE", "…/accessbindings/alice"))),
    ];
    for (token, end) in ends {
        let bearer = format!("Bearer {token}");
        let upgrade =
            [("authorization", bearer.as_str()), ("connection", "upgrade"), ("upgrade", api::dashboard::PROTOCOL)];
        let mut open = vec![site.api.stream_with("POST", "/dashboard/team-a/ray", &upgrade).await];
        for path in
            ["…/workloads?watch=true", "…/resourcepools?watch=true", "/logs/team-a/queued?follow=true", "/events"]
        {
            open.push(site.stream(&token, path).await);
        }
        assert_eq!(open.iter().map(|stream| stream.code).collect::<Vec<_>>(), [101, 200, 200, 200, 200]);
        if let Some((by, method, path)) = end {
            assert_eq!(site.ask(by, method, path, &Value::Null).await.code, 200);
        }
        for stream in &mut open {
            stream.closed().await;
        }
    }
}

#[tokio::test]
async fn token_rights_never_exceed_creator_rights() {
    let site = Site::start().await;
    let alice = site.user("alice", "submitter", json!({"namespaces": ["team-a"]})).await;
    // The name is an admin's.
    let token = site.create_token(&alice, json!({"name": "root"})).await;
    let child = site.create_token(&token, json!({"name": "child", "groups": ["all"]})).await;
    let binding = json!({"role": "admin", "subjects": [{"kind": "Group", "name": "all"}]});
    site.create("accessbindings", object("AccessBinding", "all", binding)).await;
    for token in [&token, &child] {
        assert_eq!(site.get(token, "…/namespaces/team-a/workloads").await.code, 200);
        assert!(site.get(token, "/audit").await.failure(403, "Forbidden").contains("is limited by its creator alice"));
    }
    let listed = site.get(&alice, "/auth/tokens").await;
    assert!(listed.json()[0]["lastUsedAt"].is_string() && !listed.body.contains(&token), "{}", listed.body);
    site.ask(&site.root, "DELETE", "…/accessbindings/alice", &Value::Null).await;
    assert_eq!(site.get(&child, "…/namespaces/team-a/workloads").await.code, 403);
    assert_eq!(site.ask(&alice, "DELETE", "/auth/tokens/root", &Value::Null).await.code, 200);
    assert_eq!(site.get(&child, "/auth/whoami").await.code, 401);
}

#[tokio::test]
async fn pool_admin_manages_only_own_subtree() {
    let site = Site::start().await;
    let put = async |token: &str, name: &str, spec: Value| {
        site.ask(token, "PUT", &format!("…/resourcepools/{name}"), &object("ResourcePool", name, spec)).await.code
    };
    assert_eq!(put(&site.root, "ml", json!({"access": {"admin": ["dana"]}})).await, 200);
    let dana = site.token("dana");
    assert_eq!(put(&dana, "vision", json!({"parent": "ml"})).await, 200);
    assert_eq!(put(&dana, "other", json!({"parent": "ml"})).await, 403);
    assert_eq!(put(&dana, "vision", json!({})).await, 403);
    assert_eq!(put(&site.token("eve"), "speech", json!({"parent": "ml"})).await, 403);
}

#[tokio::test]
async fn authentication_survives_key_rotation_and_issuer_outage() {
    let site = Site::start().await;
    let mut ahead = site.issuer.claims("root", &[]);
    ahead["iat"] = json!(access::now() + 120);
    assert_eq!(site.get(&site.issuer.sign(&ahead), "/capacity").await.code, 200);
    site.issuer.rotate_key();
    site.until_accepted(&site.token("root")).await;
    assert_eq!(site.get(&site.root, "/capacity").await.code, 401);
    site.stop_issuer.cancel();
    assert_eq!(site.get(&site.token("root"), "/capacity").await.code, 200);
}

#[tokio::test]
async fn cookie_alone_is_read_only() {
    let site = Site::start().await;
    let cookie = format!("theme=dark; tidewater_session={}", site.root);
    assert_eq!(site.api.ask("GET", "/", &[("cookie", &cookie)], "").await.code, 200);
    assert_eq!(site.api.ask("POST", "/upgrade", &[("cookie", &cookie)], "").await.code, 401);
    let page = site.api.ask("GET", "/", &[("accept", "text/html")], "").await;
    assert!(page.code == 401 && page.body.contains("/auth/login?issuer=0"), "{page:?}");
    assert_eq!(site.get("", "/auth/callback?code=1&state=2").await.code, 401);
}

#[tokio::test]
async fn audit_logs_changes_and_denials_without_secrets() {
    let site = Site::start().await;
    let alice = site.user("alice", "submitter", json!({"namespaces": ["team-a"]})).await;
    let mut foreign = job("two", json!({}));
    foreign["metadata"]["namespace"] = json!("team-b");
    let mut own = job("one", json!({}));
    own["metadata"]["namespace"] = json!("team-a");
    site.ask(&alice, "POST", "…/workloads?atomic=false", &json!({"kind": "List", "items": [own, foreign]})).await;
    site.get(&alice, "…/workloads").await;
    site.get(&alice, "/logs/team-b/two").await;
    site.ask(&alice, "POST", "…/namespaces/team-a/workloads/one/cancel?dryRun=All", &Value::Null).await;
    let token = site.create_token(&alice, json!({"name": "robot"})).await;
    site.ask(&token, "DELETE", "…/namespaces/team-a/workloads/one", &Value::Null).await;

    let log = site.get(&site.root, "/audit?user=alice&since=1d").await;
    let line = |event: &Value| {
        ["user", "source", "action", "object", "outcome"]
            .map(|field| event[field].as_str().unwrap().to_owned())
            .join(" ")
    };
    let lines: Vec<String> = log.json().as_array().unwrap().iter().map(line).collect();
    let expected = [
        "alice 127.0.0.1 create workloads team-a/one succeeded",
        "alice 127.0.0.1 create workloads team-b/two refused",
        "alice 127.0.0.1 get logs team-b/two refused",
        "alice 127.0.0.1 cancel workloads team-a/one dry run",
        "alice 127.0.0.1 create tokens robot succeeded",
        "robot 127.0.0.1 delete workloads team-a/one refused",
    ];
    assert_eq!(lines, expected);
    assert!(!log.body.contains(&token) && !log.body.contains("one-command"));
}
