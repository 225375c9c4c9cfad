//! Tenants that share a pool learn only the pool and size of each other's workloads.

use coordinator::handle::Consistency;
use engine::commands::Command;
use engine::plan;
use protocol::codec::{decode_record, encode_record};
use protocol::control::AttemptState;
use serde_json::{Value, json};

use super::{Site, job, object};

/// Checks that all views of team B's workload name team A's to an admin, except for `nameless` ones, and never to team B.
async fn check_views(site: &Site, bob: &str, nameless: &[&str]) {
    let paths = [
        "…/workloads",
        "…/workloads?limit=1",
        "…/namespaces/team-b/workloads/own",
        "/explain/team-b/own",
        "/forecast/team-b/own",
        "/workloads/team-b/own",
        "/",
        "…/datalocations",
        "…/clusters",
        "…/workloads?labelSelector=!x",
        "…/workloads?watch=true&timeoutSeconds=0&allowWatchBookmarks=true&resourceVersion=6",
        "/api/v1/events",
        "…/workloads?watch=true&timeoutSeconds=0",
        "…/workloads?watch=true&timeoutSeconds=0&resourceVersion=6",
    ];
    for path in paths {
        let (own, all) = (site.get(bob, path).await, site.get(&site.root, path).await);
        assert_eq!(own.code, 200, "{path}: {}", own.body);
        assert!(!own.body.contains("covert") && !own.body.contains("team-a"), "{path}: {}", own.body);
        assert!(all.body.contains("covert") || nameless.contains(&path), "{path} proves nothing: {}", all.body);
    }
}

async fn site() -> (Site, String) {
    let site = Site::start().await;
    site.create("datalocations", object("DataLocation", "corpus", json!({"size": "1Gi", "clusters": ["east"]}))).await;
    let bob = site.user("bob", "submitter", json!({"namespaces": ["team-b"], "pools": ["research"]})).await;
    (site, bob)
}

fn spec(priority: u32) -> Value {
    json!({"pool": "research", "priority": priority, "expectedDuration": "1h", "data": [{"name": "corpus"}]})
}

#[tokio::test]
async fn a_waiting_workload_does_not_name_its_blockers() {
    let (site, bob) = site().await;
    site.create("namespaces/team-a/workloads", job("covert-running", spec(0))).await;
    site.core.place().await;
    site.core.report("team-a/covert-running", AttemptState::Running).await;
    let submitted = site.ask(&bob, "POST", "…/namespaces/team-b/workloads", &job("own", spec(0))).await;
    assert_eq!((submitted.code, submitted.body.contains("covert")), (201, false), "{}", submitted.body);
    assert_eq!(submitted.json()["status"]["submittedBy"], "bob");
    check_views(&site, &bob, &["…/clusters", "…/namespaces/team-b/workloads/own"]).await;
    let why = site.get(&bob, "/explain/team-b/own").await.json();
    assert!(why["text"].as_str().unwrap().contains("of pool research"), "{why}");

    site.ask(&site.root, "POST", "…/clusters/east/drain", &Value::Null).await;
    assert!(!site.get(&bob, "…/clusters/east").await.body.contains("covert"));
}

#[tokio::test]
async fn preemptor_stays_hidden_even_after_deletion() {
    let (site, bob) = site().await;
    site.create("namespaces/team-b/workloads", job("own", spec(0))).await;
    site.core.place().await;
    site.core.report("team-b/own", AttemptState::Running).await;
    site.create("namespaces/team-a/workloads", job("covert-urgent", spec(9))).await;
    let capacity = site.core.switches.lock().unwrap().capacity.clone();
    let planned = site.core.handle.read(Consistency::Stale, move |view| {
        // The planner preempts only for a workload that has waited for a while.
        let (memory, later) = (plan::plan(view.state, &capacity, view.now, 10).memory, view.now.plus(60_000));
        plan::plan_again(view.state, &capacity, (&memory, &mut Default::default()), later, plan::PlanLimits::of(10))
            .preemptions
    });
    let preemption = planned.await.unwrap().pop().expect("the urgent workload preempts");
    site.core.handle.propose(Command::Preempt(Box::new(preemption))).await.unwrap();
    site.core.report("team-b/own", AttemptState::Stopped).await;
    site.core.place().await;
    check_views(&site, &bob, &["…/clusters"]).await;

    site.ask(&site.root, "DELETE", "…/namespaces/team-a/workloads/covert-urgent", &Value::Null).await;
    site.core.report("team-a/covert-urgent", AttemptState::Stopped).await;
    // Until the replica's copy for sign-in has the deletion, the text also has the preemptor's size.
    for _ in 0..200 {
        let own = site.get(&bob, "…/namespaces/team-b/workloads/own").await.body;
        assert!(!own.contains("covert"), "{own}");
        if own.contains("preempted by another workload of pool research") {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("the deleted preemptor is not called another workload");
}

#[tokio::test]
async fn foreign_names_and_uids_are_not_disclosed() {
    let (site, bob) = site().await;
    site.create("namespaces/team-a/workloads", job("covert", spec(0))).await;
    let mut copy = job("own", spec(0));
    copy["metadata"]["uid"] =
        site.get(&site.root, "…/namespaces/team-a/workloads/covert").await.json()["metadata"]["uid"].take();
    let refused = site.ask(&bob, "POST", "…/namespaces/team-b/workloads", &copy).await;
    assert!(!refused.failure(409, "AlreadyExists").contains("covert"));
    let existing = site.ask(&bob, "POST", "…/namespaces/team-a/workloads", &job("covert", spec(0))).await;
    let missing = site.ask(&bob, "POST", "…/namespaces/team-a/workloads", &job("missing", spec(0))).await;
    assert_eq!(existing.failure(403, "Forbidden"), missing.failure(403, "Forbidden"));
    assert_eq!(site.stream(&bob, "/events?workload=team-a/covert").await.code, 403);
}

#[tokio::test]
async fn access_rules_survive_archiving_and_snapshots() {
    let (site, bob) = site().await;
    site.create_token(&bob, json!({"name": "robot"})).await;
    for (name, pool) in [("own", "research"), ("covert", "other")] {
        site.create("namespaces/team-b/workloads", job(name, json!({"pool": pool}))).await;
        site.ask(&site.root, "POST", &format!("…/namespaces/team-b/workloads/{name}/cancel"), &Value::Null).await;
    }
    let state = async || site.core.handle.read(Consistency::Stale, |view| view.state.clone()).await.unwrap();
    let workloads = state().await.ended().map(|workload| (workload.key.clone(), workload.uid)).collect();
    site.core.handle.propose(Command::Archive { workloads }).await.unwrap();
    let listed = site.get(&bob, "…/workloads").await.body;
    assert!(listed.contains("own-command") && !listed.contains("covert"), "{listed}");
    assert_eq!(site.get(&bob, "/explain/team-b/covert").await.code, 404);

    let state = state().await;
    assert_eq!(state.ended().count(), 0);
    let loaded: engine::State = decode_record(&encode_record(&state).unwrap()).unwrap();
    assert!(loaded == state);
}

#[tokio::test]
async fn pool_move_checks_rights_and_updates_watches() {
    let (site, bob) = site().await;
    site.create("namespaces/team-b/workloads", job("own", json!({"pool": "research"}))).await;
    let mut watch = site.stream(&bob, "…/workloads?watch=true&allowWatchBookmarks=false").await;
    assert_eq!(watch.event().await.unwrap()["type"], "ADDED");
    let (path, patch) = ("…/namespaces/team-b/workloads/own", json!({"spec": {"pool": "other"}}));
    assert_eq!(site.ask(&bob, "PATCH", path, &patch).await.code, 403);
    assert_eq!(site.ask(&site.root, "PATCH", path, &patch).await.code, 200);
    let event = watch.event().await.unwrap();
    assert!(event["type"] == "DELETED" && !event.to_string().contains("other"), "{event}");
}

#[tokio::test]
async fn reservation_warning_shows_totals_only_to_viewers() {
    let (site, bob) = site().await;
    let spec = json!({"resources": {"gpu": {"reservation": 9}}, "access": {"admin": ["ned"]}});
    let pool = super::object("ResourcePool", "big", spec);
    site.create("resourcepools", pool.clone()).await;
    assert!(site.get(&bob, "…/resourcepools/big").await.body.contains("the fleet has only 8"));
    let own = site.ask(&site.token("ned"), "PUT", "…/resourcepools/big", &pool).await.json();
    let warning = "pools reserve more gpu than the fleet has: lower the reservations, or add nodes";
    assert_eq!(own["status"]["warnings"], json!([warning]));
}

#[tokio::test]
async fn config_map_of_one_pool_reaches_no_job_of_another() {
    let site = Site::start().await;
    site.finish_upgrade().await;
    let token = site.user("guest", "submitter", json!({"namespaces": ["team-a"], "pools": ["research"]})).await;
    let code = super::samples::stored("configmaps", "code");
    assert_eq!(site.ask(&token, "POST", "/api/v1/namespaces/team-a/configmaps", &code).await.code, 201);
    for (pool, waits) in [("research", false), ("other", true)] {
        let mut job = super::native("jobs", pool);
        job["metadata"]["labels"]["tidewater.dev/pool"] = json!(pool);
        job["spec"]["template"]["spec"]["volumes"] = json!([{"name": "code", "configMap": {"name": "code"}}]);
        assert_eq!(site.ask(&site.root, "POST", "/apis/batch/v1/namespaces/team-a/jobs", &job).await.code, 201);
        let key = crate::api_core::key(&format!("team-a/{pool}"));
        let misses_it = move |view: &coordinator::handle::View<'_>| {
            let workload = view.state.workload(&key).unwrap();
            workload.not_before == Some(workload.submitted_at.plus(engine::state::MISSING_OBJECT_MS))
        };
        assert_eq!(site.core.handle.read(coordinator::handle::Consistency::Stale, misses_it).await.unwrap(), waits);
    }
    // Its first writer must not control what another pool's user has put there.
    let path = "/api/v1/namespaces/team-a/configmaps/code";
    assert_eq!(site.ask(&site.root, "PATCH", path, &json!({"metadata": {"labels": null}})).await.code, 200);
    assert_eq!(site.get(&token, path).await.code, 404);
}

#[tokio::test]
async fn users_share_no_ray_packages() {
    let site = Site::start().await;
    site.finish_upgrade().await;
    let path = "/ray/team-a/api/packages/gcs/_ray_pkg_0123abcd.zip";
    let uploader = site.user("uploader", "submitter", json!({"namespaces": ["team-a"]})).await;
    let colleague = site.user("colleague", "submitter", json!({"namespaces": ["team-a"]})).await;
    let bearer = format!("Bearer {uploader}");
    assert_eq!(site.api.ask("PUT", path, &[("authorization", &bearer)], "PK").await.code, 200);
    assert_eq!([site.get(&uploader, path).await.code, site.get(&colleague, path).await.code], [200, 404]);
}
