//! Reads from one Kubernetes cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::OnceCell;

use super::objects::{Controller, Event, Metadata, Pod};
use crate::kubectl::{KubeArgs, Kubectl};
use crate::tool::ToolError;

/// Selects the objects of an installation.
const OURS: &str = "labelSelector=app.kubernetes.io/name%3Dtidewater";

/// A cluster under examination.
pub struct Cluster {
    /// Its name in findings.
    pub subject: String,
    pub kubectl: Kubectl,
    /// The time limit of a request.
    pub limit: Duration,
}

impl Cluster {
    pub fn new(args: &KubeArgs, limit: Duration) -> Self {
        let subject = args.context.as_ref().map_or("the current context".to_owned(), |name| format!("context {name}"));
        Self { subject, kubectl: Kubectl::new(args, limit), limit }
    }

    /// Names one of its objects.
    pub fn subject_of(&self, kind: &str, Metadata { namespace, name, .. }: &Metadata) -> String {
        let slash = if namespace.is_empty() { "" } else { "/" };
        format!("{kind} {namespace}{slash}{name} in {}", self.subject)
    }

    /// Reads a path. This avoids kubectl's discovery, which is slow, and hangs with a broken aggregated API.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ToolError> {
        self.kubectl.tool().json(&["get", &format!("--raw={path}")], &[]).await
    }

    pub async fn list<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, ToolError> {
        #[derive(Deserialize)]
        struct List<T> {
            items: Option<Vec<T>>,
        }
        Ok(self.get::<List<T>>(path).await?.items.unwrap_or_default())
    }

    /// Lists only Tidewater's own objects. They come from the API server's cache, because etcd can't select by label.
    pub async fn list_ours<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, ToolError> {
        self.list(&format!("{path}?resourceVersion=0&{OURS}")).await
    }
}

/// The parts of Tidewater in a cluster, in any namespace.
pub struct Installation {
    pub controllers: Vec<Controller>,
    pub pods: Vec<Pod>,
    warnings: OnceCell<Vec<Event>>,
}

impl Installation {
    pub async fn read(cluster: &Cluster) -> Result<Self, ToolError> {
        let kinds = ["/apis/apps/v1/deployments", "/apis/apps/v1/statefulsets", "/apis/apps/v1/daemonsets"];
        let controllers = try_join_all(kinds.map(|path| cluster.list_ours::<Controller>(path)));
        let (controllers, pods) = tokio::try_join!(controllers, cluster.list_ours::<Pod>("/api/v1/pods"))?;
        let controllers: Vec<_> = controllers.into_iter().flatten().collect();
        let is_current = |pod: &Pod| !pod.is_over() && controllers.iter().any(|controller| manages(controller, pod));
        let pods = pods.into_iter().filter(is_current).collect();
        Ok(Self { controllers, pods, warnings: OnceCell::new() })
    }

    pub fn controllers_of(&self, component: &str) -> impl Iterator<Item = &Controller> {
        self.controllers.iter().filter(move |it| it.metadata.component() == Some(component))
    }

    pub fn has(&self, component: &str) -> bool {
        self.controllers_of(component).next().is_some()
    }

    pub fn pods_of(&self, component: &str) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(move |pod| pod.metadata.component() == Some(component))
    }

    /// Returns `problem`, followed by the latest warning about an object if there is one.
    pub async fn explain(&self, cluster: &Cluster, object: &Metadata, problem: &str) -> String {
        let read = || async {
            let namespaces: BTreeSet<_> = self.controllers.iter().map(|it| &it.metadata.namespace).collect();
            let lists = namespaces.into_iter().map(|namespace| async move {
                cluster.list(&format!("/api/v1/namespaces/{namespace}/events?fieldSelector=type%3DWarning")).await
            });
            // The finding stands without its explanation.
            try_join_all(lists).await.into_iter().flatten().flatten().collect::<Vec<Event>>()
        };
        let events = self.warnings.get_or_init(read).await.iter().filter(|it| it.involved_object.uid == object.uid);
        match events.max_by_key(|event| &event.last_timestamp) {
            Some(event) => format!("{problem}: {}", event.message),
            None => problem.to_owned(),
        }
    }
}

/// Returns true if a pod belongs to one of Tidewater's controllers.
pub fn manages(Controller { metadata, .. }: &Controller, pod: &Pod) -> bool {
    metadata.namespace == pod.metadata.namespace && metadata.component() == pod.metadata.component()
}
