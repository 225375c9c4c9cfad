//! Limits the number of logs that are followed at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::copy::lock;

/// The most running pods whose logs are followed, in all and in one namespace. Each takes a connection to the API server.
const MAX_STREAMS: usize = 2_048;
const MAX_STREAMS_OF_NAMESPACE: usize = 512;

/// The number of followed logs in each namespace.
#[derive(Clone, Default)]
pub(crate) struct Streams(Arc<Mutex<BTreeMap<String, usize>>>);

/// The permission to follow one log.
pub(crate) struct Stream {
    all: Streams,
    namespace: String,
}

impl Streams {
    pub(crate) fn take(&self, namespace: &str) -> Option<Stream> {
        let mut counts = lock(&self.0);
        let has_room = counts.values().sum::<usize>() < MAX_STREAMS
            && counts.get(namespace).is_none_or(|own| *own < MAX_STREAMS_OF_NAMESPACE);
        has_room.then(|| {
            *counts.entry(namespace.to_owned()).or_default() += 1;
            Stream { all: self.clone(), namespace: namespace.to_owned() }
        })
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut counts = lock(&self.all.0);
        if let Some(count @ 2..) = counts.remove(&self.namespace) {
            counts.insert(std::mem::take(&mut self.namespace), count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_namespace_cannot_take_all_streams() {
        let streams = Streams::default();
        let take_all = |namespace: &str| Vec::from_iter(std::iter::from_fn(|| streams.take(namespace)));
        let taken = ["a", "b", "c", "d", "e"].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [512, 512, 512, 512, 0]);
        drop(taken);
        assert!(lock(&streams.0).is_empty());
    }
}
