//! `tidewater cluster drain`.

use protocol::api::{ClusterObject, DrainRequest, Edit};
use protocol::ids::ClusterName;
use protocol::workload::Preemptible;
use serde::Serialize;
use tidewater_client::{Client, ClientError, Scope};

use crate::commands::drain::{Options, Progress, Target};
use crate::render::workload::is_terminal;

/// Arguments of `tidewater cluster drain`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Nothing new is placed in the cluster. Its workloads are terminated with their grace period, keep their queue position and retries, and \
start elsewhere once they are known to be gone. Non-preemptible workloads (spec.preemptible: false) are waited for and listed, unless \
--force is given. Ctrl-C stops the waiting, not the drain; `tidewater cluster cordon NAME` stops the drain, and the remaining workloads \
continue.")]
pub struct Args {
    /// The cluster
    pub name: ClusterName,
    #[command(flatten)]
    pub options: Options,
}

impl Target for ClusterName {
    const KIND: &str = "cluster";
    const COMMAND: &str = "cluster";
    type Object = ClusterObject;

    async fn start(&self, client: &Client, request: &DrainRequest) -> Result<impl Serialize, ClientError> {
        client.drain(self, request).await
    }

    async fn read(&self, client: &Client) -> Result<ClusterObject, ClientError> {
        client.cluster(self).await
    }

    fn progress(ClusterObject { status, .. }: &ClusterObject) -> Progress<'_> {
        let drain = status.cordon.as_ref().and_then(|cordon| cordon.drain.as_ref());
        Progress { left: status.running as u64, drain, is_unreachable: status.phase == "Lost" }
    }

    fn edit(&self, request: &DrainRequest) -> Edit {
        Edit::DrainCluster { cluster: self.clone(), waits: !request.force }
    }

    async fn non_preemptible(&self, client: &Client) -> Result<Vec<String>, ClientError> {
        let mut names = vec![];
        let mut pages = client.pages(&Scope::All);
        while let Some(page) = pages.next().await? {
            let there = page.items.iter().filter(|w| {
                let here = w.status.as_ref().is_some_and(|s| s.cluster.as_ref() == Some(self) && s.phase != "Queued");
                here && !is_terminal(w) && w.spec.preemptible == Preemptible::No
            });
            names.extend(there.map(|workload| workload.metadata.name.to_string()));
        }
        Ok(names)
    }
}
