//! A pool's admin can shorten its minimum run time, but not lengthen it, nor set what else works against other pools.

use serde_json::{Value, json};

use super::{Site, object};

/// Returns a site, and the token of an admin of the pools `ml` and `other`.
async fn site() -> (Site, String) {
    let site = Site::start().await;
    site.finish_upgrade().await;
    let admin = site.user("ada", "admin", json!({"pools": ["ml", "other"]})).await;
    (site, admin)
}

async fn put(site: &Site, token: &str, name: &str, spec: Value) -> u16 {
    site.ask(token, "PUT", &format!("…/resourcepools/{name}"), &object("ResourcePool", name, spec)).await.code
}

#[tokio::test]
async fn pool_admin_cannot_introduce_one() {
    let (site, ada) = site().await;
    assert_eq!(put(&site, &ada, "ml", json!({"minRunTime": "1m"})).await, 403);
    for child in ["research", "new"] {
        assert_eq!(put(&site, &ada, child, json!({"parent": "ml", "minRunTime": "1m"})).await, 403);
        assert_eq!(put(&site, &ada, child, json!({"parent": "ml", "order": "fairShare"})).await, 200);
    }
}

#[tokio::test]
async fn pool_admin_cannot_set_delay_or_half_life() {
    let (site, ada) = site().await;
    for spec in [json!({"reclaimAfter": "1s"}), json!({"balanceHalfLife": "1m"})] {
        assert_eq!(put(&site, &ada, "ml", spec.clone()).await, 403);
        assert_eq!(put(&site, &site.root, "ml", spec).await, 200);
    }
}

#[tokio::test]
async fn named_admin_can_only_shorten() {
    let (site, _) = site().await;
    let spec = |time: &str| json!({"minRunTime": time, "access": {"admin": ["ned"]}});
    assert_eq!(put(&site, &site.root, "ml", spec("10m")).await, 200);
    for (time, code) in [("11m", 403), ("10m", 200), ("5m", 200), ("10m", 403)] {
        assert_eq!(put(&site, &site.token("ned"), "ml", spec(time)).await, code, "{time}");
    }
}

#[tokio::test]
async fn parent_admin_hands_on_at_most_its_own() {
    let (site, ada) = site().await;
    let bob = site.user("bob", "admin", json!({"pools": ["research"]})).await;
    assert_eq!(put(&site, &site.root, "ml", json!({"minRunTime": "10m"})).await, 200);
    for (user, time, code) in [
        (&bob, Some("1m"), 200),
        (&bob, Some("2m"), 403),
        (&bob, None, 403),
        (&ada, Some("11m"), 403),
        (&ada, Some("10m"), 200),
    ] {
        assert_eq!(put(&site, user, "research", json!({"parent": "ml", "minRunTime": time})).await, code, "{time:?}");
    }
}

#[tokio::test]
async fn removal_or_move_uncovers_no_longer_time() {
    let (site, ada) = site().await;
    let deep = |parent: &str| json!({"parent": parent, "minRunTime": "1h"});
    assert_eq!(put(&site, &site.root, "ml", json!({"minRunTime": "1m"})).await, 200);
    assert_eq!(put(&site, &site.root, "deep", deep("research")).await, 200);
    assert_eq!(put(&site, &ada, "ml", json!({})).await, 403);
    assert_eq!(put(&site, &ada, "research", json!({"parent": "other"})).await, 403);
    assert_eq!(put(&site, &ada, "deep", deep("other")).await, 403);
    assert_eq!(put(&site, &ada, "deep", deep("ml")).await, 200);
    assert_eq!(put(&site, &ada, "research", json!({"parent": "other"})).await, 200);
    assert_eq!(put(&site, &ada, "research", json!({"parent": "ml"})).await, 403);
}
