//! Prints the caches of kube-rs' watchers whenever they change. They have the objects with the label `team`.
//! `tests/end-to-end/tests/processes/clients.rs` runs it.

use futures_util::{StreamExt, stream};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::reflector::store::Writer;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};

const KINDS: [(&str, &str); 4] =
    [("tidewater.dev", "Workload"), ("tidewater.dev", "ResourcePool"), ("batch", "Job"), ("", "Pod")];

#[tokio::main(flavor = "current_thread")]
async fn main() -> kube::Result<()> {
    let (client, mut config) = (Client::try_default().await?, watcher::Config::default().labels("team").page_size(1));
    if std::env::args().any(|argument| argument == "streaming") {
        config = config.streaming_lists();
    }
    let (mut caches, mut events) = (vec![], stream::SelectAll::new());
    for (group, kind) in KINDS {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
        let (api, writer) = (Api::<DynamicObject>::all_with(client.clone(), &resource), Writer::new(resource));
        caches.push((kind, writer.as_reader()));
        events.push(watcher(api, config.clone()).default_backoff().reflect(writer).boxed());
    }
    while let Some(event) = events.next().await {
        if let Err(error) = event {
            eprintln!("{error}");
        }
        let mut objects = vec![];
        for (kind, cache) in &caches {
            let describe = |object: &DynamicObject| format!("{kind}/{}={}", object.name_any(), object.labels()["team"]);
            objects.extend(cache.state().iter().map(|object| describe(object)));
        }
        objects.sort();
        println!("[{}]", objects.join(" "));
    }
    Ok(())
}
