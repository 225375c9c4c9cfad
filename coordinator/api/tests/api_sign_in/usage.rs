//! Tenants see only their own usage, and users' names stay text.

use protocol::control::AttemptState;
use serde_json::{Value, json};

use super::{Site, job, object};

const MARKUP: &str = "=HYPERLINK(\"x\"),<b>eve</b>";

/// Returns a site on which a user of each of two teams has held 8 GPUs, and their tokens.
async fn site() -> (Site, [String; 2]) {
    let site = Site::start().await;
    site.finish_upgrade().await;
    let mut tokens = vec![];
    for (user, team) in [(MARKUP, "team-a"), ("bob", "team-b")] {
        let binding = json!({"role": "submitter", "subjects": [{"kind": "User", "name": user}], "namespaces": [team]});
        site.create("accessbindings", object("AccessBinding", team, binding)).await;
        let token = site.token(user);
        let path = format!("…/namespaces/{team}/workloads");
        assert_eq!(site.ask(&token, "POST", &path, &job("train", json!({"pool": "research"}))).await.code, 201);
        assert_eq!(site.core.place().await, 1);
        if team == "team-a" {
            site.core.report("team-a/train", AttemptState::Succeeded).await;
        }
        tokens.push(token);
    }
    (site, tokens.try_into().unwrap())
}

#[tokio::test]
async fn tenant_sees_only_own_usage_holders_and_budgets() {
    let (site, [eve, bob]) = site().await;
    let budgets = json!({"budgets": [{"period": "day", "gpuHours": 99, "user": "*"}]});
    assert_eq!(
        site.ask(&site.root, "PUT", "…/resourcepools/ml", &object("ResourcePool", "ml", budgets)).await.code,
        200
    );
    for path in [
        "/usage?by=user",
        "/usage?by=user&format=csv",
        "/usage?user=bob&by=user",
        "/top",
        "/budgets",
        "/ui/pools",
        "/ui/usage?by=user",
    ] {
        for (token, sees_bob) in [(&site.root, true), (&bob, true), (&eve, false)] {
            let answer = site.get(token, path).await;
            let rows = answer.body.split("</header>").last().unwrap();
            assert_eq!((answer.code, rows.contains("bob")), (200, sees_bob), "{path}: {rows}");
        }
    }
    let starts = async |token: &str, query: &str| {
        site.get(token, &format!("/usage?{query}")).await.json()["total"]["starts"].clone()
    };
    assert_eq!([starts(&site.root, "pool=ml").await, starts(&eve, "pool=ml").await], [2, 1].map(Value::from));
    assert_eq!(
        [starts(&site.root, "pool=other").await, starts(&eve, "namespace=team-b").await],
        [0, 0].map(Value::from)
    );
}

#[tokio::test]
async fn deleted_pool_counts_for_its_last_parent() {
    let (site, _) = site().await;
    site.core.report("team-b/train", AttemptState::Succeeded).await;
    assert_eq!(site.ask(&site.root, "DELETE", "…/resourcepools/research", &Value::Null).await.code, 200);
    let lead = site.user("lead", "viewer", json!({"pools": ["ml"]})).await;
    for (token, path) in [(&site.root, "/usage?pool=ml"), (&lead, "/usage")] {
        assert_eq!(site.get(token, path).await.json()["total"]["starts"], 2, "{path}");
    }
}

#[tokio::test]
async fn user_name_stays_text_in_spreadsheets_and_pages() {
    let (site, _) = site().await;
    let csv = site.get(&site.root, "/usage?by=user&format=csv").await.body;
    assert!(csv.lines().nth(1).unwrap().starts_with(r#""'=HYPERLINK(""x""),<b>eve</b>","#), "{csv}");
    let page = site.get(&site.root, "/ui/usage?by=user").await.body;
    assert!(page.contains("&lt;b&gt;eve") && !page.contains("<b>eve"), "{page}");
}

#[tokio::test]
async fn pool_admin_cannot_raise_the_budget_of_that_pool() {
    let site = Site::start().await;
    site.finish_upgrade().await;
    let dana = site.user("dana", "admin", json!({"pools": ["ml"]})).await;
    let put = async |name: &str, spec: Value| {
        site.ask(&dana, "PUT", &format!("…/resourcepools/{name}"), &object("ResourcePool", name, spec)).await.code
    };
    let budgets = json!([{"period": "month", "gpuHours": 100}]);
    assert_eq!(put("ml", json!({"budgets": budgets})).await, 403);
    assert_eq!(put("research", json!({"parent": "ml", "budgets": budgets})).await, 200);
}
