//! Stores the metadata of clients together with the objects that commands change.

use std::sync::Arc;

use protocol::api::ClientMetadata;
use protocol::ids::ClusterName;

use super::context::CommandContext;
use super::set_pool::check_expected;
use super::{Command, Expect, Outcome, Refusal};
use crate::level::Level;
use crate::state::CLUSTER_KIND;

impl Command {
    /// Returns a command that also stores this metadata, if there is any.
    pub fn with_metadata(self, metadata: Option<ClientMetadata>) -> Self {
        match metadata {
            Some(metadata) => Self::WithMetadata { metadata: Arc::new(metadata), command: Box::new(self) },
            None => self,
        }
    }
}

impl CommandContext<'_> {
    pub(super) fn apply_with_metadata(
        &mut self,
        metadata: &Arc<ClientMetadata>,
        command: &Command,
    ) -> Result<Outcome, Refusal> {
        self.metadata = Some(metadata.clone());
        self.apply(command)
    }

    /// Returns true unless the command has other metadata than an object.
    pub(super) fn keeps_metadata(&self, kind: &str, name: &str) -> bool {
        self.metadata.as_ref().is_none_or(|new| match self.state.metadata.get(kind, name) {
            Some(stored) => stored.client == *new,
            None => **new == ClientMetadata::default(),
        })
    }

    /// Records that an object was set. `is_same_spec` is `None` for a new object.
    pub(super) fn store_metadata(&mut self, kind: &str, name: &str, is_same_spec: Option<bool>) {
        if self.state.level < Level(4) {
            return;
        }
        let stored = self.state.metadata.entry(kind, name);
        match is_same_spec {
            None => stored.created = self.index,
            Some(is_same) => stored.edits += u64::from(!is_same),
        }
        match &self.metadata {
            Some(metadata) => stored.client = metadata.clone(),
            // The sender knows no metadata. Labels stay, but the text of the former specification must go.
            None => Arc::make_mut(&mut stored.client).written_spec.clear(),
        }
    }

    /// Records that an object was deleted.
    pub(super) fn remove_metadata(&mut self, kind: &str, name: &str) {
        if self.state.level >= Level(4) {
            self.state.metadata.remove(kind, name, self.index);
        }
    }

    pub(super) fn label_cluster(
        &mut self,
        cluster: &ClusterName,
        metadata: &Arc<ClientMetadata>,
        expect: Expect,
    ) -> Result<Outcome, Refusal> {
        let joined = self.state.clusters.get(cluster).ok_or_else(|| Refusal::NoCluster { cluster: cluster.clone() })?;
        self.metadata = Some(metadata.clone());
        let current = Some((self.keeps_metadata(CLUSTER_KIND, cluster.as_str()), joined.version));
        if let Some(version) = check_expected(current, expect, || format!("cluster {cluster}"))? {
            return Ok(Outcome::Set { version });
        }
        self.store_metadata(CLUSTER_KIND, cluster.as_str(), Some(true));
        self.cluster_changed(cluster);
        Ok(Outcome::Set { version: self.index })
    }
}
