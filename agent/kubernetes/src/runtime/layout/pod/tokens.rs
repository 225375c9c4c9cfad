//! Lays out the tokens of an attempt: a Secret for each, and a projected volume with the token's
//! file in each pod. The contents of the Secrets come from the coordinators later.

use protocol::ids::{AttemptId, WorkloadKey};
use protocol::workload::{MAX_TOKENS, TOKEN_FILE, token_variable};
use serde_json::{Value, json};

use crate::runtime::layout::input::Layout;
use crate::runtime::layout::names::object_name;
use crate::runtime::objects::fields::{Access, Volume, variable};
use crate::runtime::objects::kind::{Kind, Manifest};

/// The token's key in its Secret. It is also the name of the file.
pub(crate) const KEY: &str = TOKEN_FILE;

/// The index of the Secret that a kind needs for itself, after those of the workload's tokens.
pub(crate) const KIND_SECRET: usize = MAX_TOKENS;

/// Returns the name of the Secret for the attempt's token with this index. It follows from the
/// attempt alone, so that the Secret can be deleted without a search.
pub(crate) fn token_secret(key: &WorkloadKey, attempt: AttemptId, index: usize) -> String {
    object_name(key, attempt, &format!("token-{}", index + 1), 63)
}

impl Layout<'_> {
    pub(crate) fn token_secret(&self, index: usize) -> String {
        token_secret(&self.order.key, self.order.attempt, index)
    }

    /// Returns an empty Secret for each token.
    pub(crate) fn token_secrets(&self) -> Vec<Manifest> {
        (0..self.order.spec.tokens.len()).map(|index| self.empty_secret(index)).collect()
    }

    /// Returns the Secret of the attempt with this index, without content.
    pub(crate) fn empty_secret(&self, index: usize) -> Manifest {
        let name = self.token_secret(index);
        let metadata = self.metadata(&name, self.labels());
        let object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "Opaque"});
        Manifest { kind: Kind::Secret, name, object }
    }

    /// Returns the variables with the paths of the token files.
    pub(crate) fn token_variables(&self) -> impl Iterator<Item = Value> {
        let all = self.order.spec.tokens.iter().enumerate();
        all.map(|(index, token)| {
            let file = format!("{}/{TOKEN_FILE}", token.mount_path.trim_end_matches('/'));
            variable(&token_variable(index), &file)
        })
    }

    /// Mounts the token files in the pod's first container. The kubelet starts it only once the
    /// Secrets contain their tokens, and updates the files later.
    pub(crate) fn mount_tokens(&self, template: &mut Value) {
        for (index, token) in self.order.spec.tokens.iter().enumerate() {
            let secret = json!({"name": self.token_secret(index), "items": [{"key": KEY, "path": TOKEN_FILE}]});
            let name = format!("token-{index}");
            let source = json!({"projected": {"sources": [{"secret": secret}]}});
            Volume { name: &name, source, path: &token.mount_path, access: Access::Read }.mount(template);
        }
    }
}
