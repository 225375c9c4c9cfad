//! Records that this agent has deleted and that are back, because the API server's data was restored
//! from an earlier copy. In memory, the agent has the current ones.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, Preconditions};
use protocol::ids::AttemptId;

use super::store::RecordStore;
use crate::runtime::api_client::RequestError;

impl RecordStore {
    /// Removes the records of an attempt that this agent does not have, but the API server has.
    /// Returns false if another agent may have written them: objects of such attempts must never be
    /// deleted as orphans.
    pub(crate) async fn remove_restored(&self, attempt: AttemptId) -> Result<bool, RequestError> {
        let may_be_its = |key: &str| key.parse().map_or(true, |of: AttemptId| of == attempt);
        let mut maps = self.list().await?;
        maps.retain(|map| keys(map).any(may_be_its));
        // This agent may have launched the attempt in the meantime.
        if maps.iter().any(|map| has_unknown_keys(map) || !self.has_known(map)) || self.get(attempt).is_some() {
            return Ok(false);
        }
        for map in maps {
            self.undo_restore(map).await?;
        }
        Ok(true)
    }

    /// Replaces a config map by the one in memory, or deletes it if there is none.
    async fn undo_restore(&self, map: ConfigMap) -> Result<(), RequestError> {
        let name = map.metadata.name.unwrap_or_default();
        if let Some(known) = self.map_named(&name) {
            known.lock().changes += 1;
            return self.store(&known).await;
        }
        tracing::warn!(config_map = name, "records of ended attempts are back, as after a restore of the API server");
        let uid = map.metadata.uid;
        let resource_version = map.metadata.resource_version;
        let parameters = DeleteParams::default().preconditions(Preconditions { uid, resource_version });
        self.delete_map(self.api.permit().await, &name, &parameters).await
    }
}

fn has_unknown_keys(map: &ConfigMap) -> bool {
    keys(map).any(|key| key.parse::<AttemptId>().is_err())
}

/// Returns the keys of the records in a config map.
fn keys(map: &ConfigMap) -> impl Iterator<Item = &str> {
    let binary = map.binary_data.iter().flatten();
    let json = map.data.iter().flatten();
    binary.map(|(key, _)| key.as_str()).chain(json.map(|(key, _)| key.as_str()))
}
