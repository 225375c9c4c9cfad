//! Limits for connections whose other end has not authenticated yet. Any pod may open some, so they
//! must not take the place of guards.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

/// The highest number of unauthenticated connections. A guard authenticates with its first message.
const MAX_ALL: usize = 2_000;
/// The same for one address. Pods on their node's network share its address.
const MAX_OF_ADDRESS: usize = 32;

/// The unauthenticated connections by address.
#[derive(Debug, Default)]
pub(crate) struct Newcomers(Mutex<BTreeMap<IpAddr, usize>>);

/// An unauthenticated connection. It counts until this is dropped.
#[derive(Debug)]
pub(crate) struct Newcomer {
    all: Arc<Newcomers>,
    address: IpAddr,
}

impl Newcomers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, usize>> {
        self.0.lock().expect("no holder of this lock panics")
    }

    /// Adds a connection. Returns `None` if there are too many.
    pub(crate) fn admit(self: &Arc<Self>, address: IpAddr) -> Option<Newcomer> {
        let mut counts = self.lock();
        if counts.values().sum::<usize>() >= MAX_ALL || counts.get(&address).is_some_and(|n| *n >= MAX_OF_ADDRESS) {
            return None;
        }
        *counts.entry(address).or_default() += 1;
        Some(Newcomer { all: self.clone(), address })
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        let mut counts = self.all.lock();
        if let Some(count) = counts.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_limited_per_address_and_overall() {
        let all = Arc::new(Newcomers::default());
        let address = |n: u16| IpAddr::from([10, 0, (n / 256) as u8, n as u8]);
        let mut first: Vec<Newcomer> = (0..MAX_OF_ADDRESS).filter_map(|_| all.admit(address(1))).collect();
        assert!(first.len() == MAX_OF_ADDRESS && all.admit(address(1)).is_none());
        let others: Vec<Newcomer> = (2..3_000).filter_map(|n| all.admit(address(n))).collect();
        assert_eq!(first.len() + others.len(), MAX_ALL);
        drop(others);
        first.pop();
        assert!(all.admit(address(1)).is_some(), "who authenticates or leaves makes room");
        drop(first);
        assert!(all.lock().is_empty());
    }
}
