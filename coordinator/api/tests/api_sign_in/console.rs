//! The console changes things only for its own pages, and offers only what a role may do.

use api::ROOT;
use serde_json::json;

use super::{Site, job};

#[tokio::test]
async fn cookie_changes_something_only_from_the_console() {
    let site = Site::start().await;
    site.create("namespaces/team-a/workloads", job("train", json!({}))).await;
    let cookie = format!("tidewater_session={}", site.root);
    let own = format!("http://{}", site.api.address);
    let send = async |method: &str, path: &str, origin: Option<&str>, has_header: bool| {
        let mut headers = vec![("cookie", cookie.as_str()), ("content-type", "application/json")];
        headers.extend(origin.map(|origin| ("origin", origin)));
        headers.extend(has_header.then_some(("tidewater-console", "1")));
        site.api.ask(method, &path.replace('…', ROOT), &headers, "{}").await
    };
    let cancel = "…/namespaces/team-a/workloads/train/cancel";
    assert_eq!(send("POST", cancel, Some(&own), false).await.code, 401);
    assert_eq!(send("POST", cancel, None, true).await.code, 401);
    for foreign in ["https://elsewhere.example", "http://127.0.0.1:1", "null"] {
        assert_eq!(send("POST", cancel, Some(foreign), true).await.code, 403, "{foreign}");
        let preflight = send("OPTIONS", cancel, Some(foreign), false).await;
        assert!(preflight.headers.iter().all(|(name, _)| !name.starts_with("access-control")), "{preflight:?}");
    }
    for path in ["/auth/tokens", "…/accessbindings", "…/resourcepools", "/upgrade"] {
        assert_eq!(send("POST", path, Some(&own), true).await.code, 401, "{path}");
    }
    let phase =
        async || site.get(&site.root, "…/namespaces/team-a/workloads/train").await.json()["status"]["phase"].clone();
    assert_eq!(phase().await, "Queued");
    assert_eq!(send("POST", cancel, Some(&own), true).await.code, 200);
    assert_eq!(phase().await, "Cancelled");
}

#[tokio::test]
async fn buttons_follow_the_role() {
    let site = Site::start().await;
    site.create("namespaces/team-a/workloads", job("train", json!({}))).await;
    for (role, expected) in [("viewer", [false; 3]), ("submitter", [true, true, false]), ("operator", [true; 3])] {
        let token = site.user(role, role, json!({})).await;
        let mut offered = vec![];
        for (path, action) in [("/", "/ui/submit"), ("/workloads/team-a/train", "/cancel"), ("/ui/clusters", "/drain")]
        {
            offered.push(site.get(&token, path).await.body.contains(action));
        }
        assert_eq!(offered, expected, "{role}");
    }
}
