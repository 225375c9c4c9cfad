//! Digests of the ConfigMaps and Services that come with workloads, so that each is sent once.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use protocol::ids::Namespace;
use protocol::workload::Companion;
use ring::digest::{SHA256, digest};

/// The contents that were sent so far.
#[derive(Debug, Default)]
pub struct Digests {
    /// The digests by address. The workloads of a file share a content, which is hashed once. It is
    /// kept here, so that no other gets its address.
    by_address: HashMap<usize, (Arc<String>, String)>,
    sent: HashSet<(Namespace, String)>,
}

impl Digests {
    /// Sets the digests of objects, and drops contents that were sent before, or that `is_stored`. Claim
    /// templates and training runtimes keep theirs, because the admission of each workload reads them.
    pub fn send_once(&mut self, namespace: &Namespace, objects: &mut [Companion], is_stored: impl Fn(&str) -> bool) {
        for object in objects {
            let Some(content) = &object.content else { continue };
            let compute = || (content.clone(), sha256(content));
            object.digest = self.by_address.entry(Arc::as_ptr(content).addr()).or_insert_with(compute).1.clone();
            if object.shapes_gang() {
                continue;
            }
            if is_stored(&object.digest) || !self.sent.insert((namespace.clone(), object.digest.clone())) {
                object.content = None;
            }
        }
    }
}

fn sha256(text: &str) -> String {
    digest(&SHA256, text.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
