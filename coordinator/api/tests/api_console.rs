//! The console's lists reach every workload and node, and its forecast changes nothing.

use std::collections::BTreeSet;

use api::Settings;
use protocol::control::AttemptState;

use crate::api_core::http::{Served, WORKLOADS, serve};
use crate::api_core::{Core, batch, info, node};

/// Follows the pages of a view, and returns the numbers that follow a prefix on each.
async fn pages(api: &Served, path: &str, prefix: &str) -> Vec<BTreeSet<u32>> {
    let mut all = vec![];
    let mut next = Some(path.to_owned());
    while let Some(path) = next {
        let page = api.get(&path).await;
        assert_eq!(page.code, 200, "{path}: {}", page.body);
        all.push(page.body.split(prefix).skip(1).filter_map(|rest| rest.get(..3)?.parse().ok()).collect());
        let link = page.body.split_once("rel=\"next\" href=\"").and_then(|(_, rest)| rest.split_once('"'));
        next = link.map(|(link, _)| link.replace("&amp;", "&"));
    }
    all
}

#[tokio::test]
async fn pages_of_workloads_have_each_match_once() {
    let core = Core::start();
    core.join(info("east", "eu", &["H100"]), vec![node("gpu-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    for number in 0..120 {
        api.post_yaml(&batch(&format!("job-{number:03}"), 1, 8)).await;
    }
    core.place().await;
    core.report("default/job-000", AttemptState::Succeeded).await;
    let found = async |query: &str| pages(&api, &format!("/ui/workloads?{query}"), "/workloads/default/job-").await;
    assert_eq!(found("sort=name").await, [0..50, 50..100, 100..120].map(BTreeSet::from_iter));
    let latest = found("").await;
    assert_eq!((latest.len(), &latest[0]), (3, &(71..120).chain([0]).collect()));
    assert_eq!(found("q=default/JOB+11&phase=Queued+").await, [(110..120).chain([11]).collect()]);
    assert_eq!(found("cluster=east").await, [[0].into()]);
    assert_eq!(found("pool=other").await, [BTreeSet::new()]);
    let refused = api.get("/ui/workloads?phase=%3Ci%3E").await;
    assert!(refused.code == 400 && refused.body.contains("<form") && !refused.body.contains("<i>"), "{refused:?}");
}

#[tokio::test]
async fn pages_of_a_cluster_have_all_nodes() {
    let core = Core::start();
    let nodes = (0..250).map(|number| node(&format!("gpu-{number:03}"), Some("H100"), 8));
    core.join(info("east", "eu", &["H100"]), nodes.collect()).await;
    let api = serve(&core, Settings::default()).await;
    assert_eq!(pages(&api, "/ui/clusters/east", ">gpu-").await, [0..100, 100..200, 200..250].map(BTreeSet::from_iter));
    assert_eq!(api.get("/ui/clusters/west").await.code, 404);
}

#[tokio::test]
async fn browser_gets_errors_as_pages() {
    let api = serve(&Core::start(), Settings::default()).await;
    for path in ["/workloads/default/gone", "/ui/nothing"] {
        let page = api.ask("GET", path, &[("accept", "text/html")], "").await;
        assert!(page.code == 404 && page.body.contains("<h1>Not Found</h1>"), "{page:?}");
        api.get(path).await.failure(404, "NotFound");
    }
}

#[tokio::test]
async fn forecast_of_a_gang_names_its_start_and_submits_nothing() {
    let core = Core::start();
    core.join(info("east", "eu", &["H100"]), vec![node("gpu-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    let answer = async |members: u32| {
        let page = api.get(&format!("/ui/fit?members={members}&model=H100")).await.body;
        page.split_once("id=\"answer\"").unwrap_or_else(|| panic!("{page}")).1.to_owned()
    };
    assert!(answer(1).await.contains("it starts now, in east"), "{}", answer(1).await);
    assert!(answer(2).await.contains("even empty"), "{}", answer(2).await);
    api.post_yaml(&(batch("ahead", 1, 8) + "  expectedDuration: 2h\n")).await;
    core.place().await;
    core.report("default/ahead", AttemptState::Running).await;
    assert!(answer(1).await.contains("default/ahead"), "{}", answer(1).await);
    assert_eq!(api.get(WORKLOADS).await.json()["items"].as_array().unwrap().len(), 1);
}
