//! Free loopback ports for programs that need to know their port before they listen.
//!
//! Another program could take a port before it is used. To make that unlikely, this process returns
//! each port only once in a while, and all are below the range of ephemeral ports.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

/// Below Linux's range of ephemeral ports (32768 and up), and above the well-known services.
const FIRST: u32 = 20_000;
const COUNT: u32 = 12_000;
/// PyTorch's default port. While it has a listener, `accelerate launch` ignores the other members of its gang.
const TORCH: u16 = 29_500;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Returns `N` ports without a listener that this process has not returned recently.
pub(super) fn free_ports<const N: usize>() -> io::Result<[u16; N]> {
    let mut found = [0; N];
    for slot in &mut found {
        *slot = free_port()?;
    }
    Ok(found)
}

fn free_port() -> io::Result<u16> {
    // Each process starts at a different port, so that two of them rarely test the same one at the
    // same time.
    let start = std::process::id().wrapping_mul(7919);
    let mut last = io::Error::other("every port was tried");
    for _ in 0..COUNT {
        let step = NEXT.fetch_add(1, Ordering::Relaxed);
        let port = (FIRST + start.wrapping_add(step) % COUNT) as u16;
        if port == TORCH {
            continue;
        }
        match TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)) {
            Ok(_) => return Ok(port),
            Err(e) => last = e,
        }
    }
    Err(last)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn free_ports_are_unique_and_unused() {
        let busy: Vec<u16> = free_ports::<4>().unwrap().into();
        let _held: Vec<TcpListener> =
            busy.iter().map(|p| TcpListener::bind((Ipv4Addr::LOCALHOST, *p)).unwrap()).collect();
        let mut seen: BTreeSet<u16> = busy.into_iter().collect();
        for _ in 0..50 {
            assert!(free_ports::<4>().unwrap().into_iter().all(|port| seen.insert(port)));
        }
    }
}
