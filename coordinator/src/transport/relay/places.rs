//! Limits the WebSockets of a replica. Anybody can open one, so those without a proof get little time and room.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};

use protocol::ids::ClusterName;
use tokio_util::sync::CancellationToken;

/// The most WebSockets without a proof.
pub(super) const MAX_UNPROVEN: usize = 256;
/// The most WebSockets of one cluster.
const MAX_OF_CLUSTER: usize = 128;

/// The open WebSockets, by the UDP address from which their packets reach this replica. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct Places(Arc<Mutex<BTreeMap<SocketAddr, Entry>>>);

#[derive(Debug)]
struct Entry {
    client: IpAddr,
    /// It is higher for those that were opened later.
    order: u64,
    cluster: Option<ClusterName>,
    proven: CancellationToken,
    evicted: CancellationToken,
}

/// The place of one WebSocket, until it is dropped.
pub(super) struct Place {
    places: Places,
    source: SocketAddr,
    pub proven: CancellationToken,
    pub evicted: CancellationToken,
}

impl Places {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Entry>> {
        self.0.lock().expect("no holder of this lock panics")
    }

    /// Adds a WebSocket. At the limit, the client with the most unproven ones loses its oldest: refusing the new one
    /// would let idle connections lock all agents out.
    pub fn add(&self, source: SocketAddr, client: IpAddr) -> Place {
        let mut all = self.lock();
        let mut by_client: BTreeMap<IpAddr, Vec<&Entry>> = BTreeMap::new();
        for entry in all.values().filter(|entry| entry.cluster.is_none() && !entry.evicted.is_cancelled()) {
            by_client.entry(entry.client).or_default().push(entry);
        }
        if by_client.values().map(Vec::len).sum::<usize>() >= MAX_UNPROVEN {
            let most = by_client.values().map(Vec::len).max();
            let candidates = by_client.values().filter(|own| Some(own.len()) == most).flatten();
            candidates.min_by_key(|entry| entry.order).into_iter().for_each(|entry| entry.evicted.cancel());
        }
        let order = all.values().map(|entry| entry.order + 1).max().unwrap_or(0);
        let proven = CancellationToken::new();
        let evicted = CancellationToken::new();
        all.insert(source, Entry { client, order, cluster: None, proven: proven.clone(), evicted: evicted.clone() });
        Place { places: self.clone(), source, proven, evicted }
    }

    /// Notes that a cluster has completed a handshake from this address, which may be that of a WebSocket.
    pub fn prove(&self, source: SocketAddr, cluster: &ClusterName) {
        let mut all = self.lock();
        let held = all.values().filter(|entry| entry.cluster.as_ref() == Some(cluster)).count();
        let source = SocketAddr::new(source.ip().to_canonical(), source.port());
        let Some(entry) = all.get_mut(&source).filter(|entry| entry.cluster.is_none()) else { return };
        if held < MAX_OF_CLUSTER {
            entry.cluster = Some(cluster.clone());
            entry.proven.cancel();
        } else {
            tracing::warn!(%cluster, "closed a WebSocket, because the cluster has {MAX_OF_CLUSTER} already");
            entry.evicted.cancel();
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.lock().remove(&self.source);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn source(port: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port as u16))
    }

    #[test]
    fn flood_evicts_only_its_own_unproven_connections() {
        let places = Places::default();
        let flooder = IpAddr::from([192, 0, 2, 1]);
        let waiting = places.add(source(1), IpAddr::from([192, 0, 2, 2]));
        let proven = places.add(source(2), flooder);
        places.prove("[::ffff:127.0.0.1]:2".parse().unwrap(), &"north".parse().unwrap());
        let flood: Vec<Place> = (3..1_000).map(|port| places.add(source(port), flooder)).collect();
        assert!(proven.proven.is_cancelled() && !waiting.proven.is_cancelled());
        assert!(!proven.evicted.is_cancelled() && !waiting.evicted.is_cancelled());
        assert_eq!(flood.iter().filter(|place| !place.evicted.is_cancelled()).count(), MAX_UNPROVEN - 1);
        assert!(!flood.last().unwrap().evicted.is_cancelled());
    }

    #[test]
    fn one_cluster_has_a_limit() {
        let places = Places::default();
        let open = |port| {
            let place = places.add(source(port), IpAddr::from([192, 0, 2, 1]));
            places.prove(source(port), &"north".parse().unwrap());
            place
        };
        let mut all: Vec<Place> = (1..=MAX_OF_CLUSTER).map(open).collect();
        assert!(open(1_000).evicted.is_cancelled());
        all.pop();
        assert!(open(1_001).proven.is_cancelled());
    }
}
