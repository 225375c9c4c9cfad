//! The addresses between a control plane and its real node: a /23 of private addresses that this
//! machine doesn't use. The first half is for the link (host .1, node .2), the second half for the
//! node's pods.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use super::NodeError;

/// The start of the searched range, 10.64.0.0/11. Services (10.96.0.0/16) and kwok's pods
/// (10.128.0.0/9) are above it.
const FIRST: u32 = u32::from_be_bytes([10, 64, 0, 0]);
/// The number of /23 ranges in it.
const RANGES: u32 = 4096;
/// The file in the cluster's folder that has the range.
const FILE: &str = "node-range";
/// The mask of a /23.
const MASK: u32 = 0xffff_fe00;

/// The address range of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    base: u32,
}

impl Link {
    /// Returns the range that the folder already has, else `wanted`, else a free one. It is stored
    /// in the folder, because the control plane's certificate has its address.
    pub(crate) fn choose(folder: &Path, wanted: Option<Ipv4Addr>) -> Result<Self, NodeError> {
        if let Some(link) = Self::read(folder) {
            return Ok(link);
        }
        let file = folder.join(FILE);
        let unusable = |cause| NodeError::Folder { place: file.clone(), cause };
        let link = match wanted {
            Some(address) => Self::at(address),
            None => free(&fs::read_to_string("/proc/net/route").map_err(unusable)?, uuid::Uuid::new_v4().as_u128()),
        };
        let link = link.ok_or(NodeError::NoRange)?;
        fs::write(&file, format!("{}\n", Ipv4Addr::from(link.base))).map_err(unusable)?;
        Ok(link)
    }

    /// Returns the range of the control plane in this folder, or `None` without a real node.
    pub(crate) fn read(folder: &Path) -> Option<Self> {
        Self::at(fs::read_to_string(folder.join(FILE)).ok()?.trim().parse().ok()?)
    }

    /// Returns the range with this first address, or `None` if no /23 starts there.
    fn at(address: Ipv4Addr) -> Option<Self> {
        let base = u32::from(address);
        (base & !MASK == 0).then_some(Self { base })
    }

    /// Returns the host's address, on which the API server and the DNS server listen.
    pub fn host(self) -> Ipv4Addr {
        Ipv4Addr::from(self.base + 1)
    }

    /// Returns the node's address (InternalIP).
    pub fn node(self) -> Ipv4Addr {
        Ipv4Addr::from(self.base + 2)
    }

    /// Returns the range of the node's pods.
    pub fn pods(self) -> String {
        format!("{}/24", Ipv4Addr::from(self.base + 256))
    }

    /// Returns the whole range.
    pub fn range(self) -> String {
        format!("{}/23", Ipv4Addr::from(self.base))
    }

    /// Returns the name of the host's interface. It is derived from the range, so that two links
    /// never have the same.
    pub fn interface(self) -> String {
        format!("tw{:06x}", self.base >> 8)
    }
}

/// Finds a range that overlaps no route of this machine. `seed` determines the start of the search.
fn free(routes: &str, seed: u128) -> Option<Link> {
    let taken: Vec<(u32, u32)> = routes.lines().skip(1).filter_map(route).filter(|(_, mask)| *mask != 0).collect();
    let begin = (seed % u128::from(RANGES)) as u32;
    let candidates = (0..RANGES).map(|step| FIRST + ((begin + step) % RANGES) * 512);
    let is_free = |base: &u32| taken.iter().all(|(to, mask)| (base ^ to) & mask & MASK != 0);
    candidates.into_iter().find(is_free).map(|base| Link { base })
}

/// Parses the destination and mask of a line in `/proc/net/route`, which are in native byte order.
fn route(line: &str) -> Option<(u32, u32)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let number = |at: usize| u32::from_str_radix(fields.get(at)?, 16).ok().map(u32::from_be);
    Some((number(1)?, number(7)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(routes: &[([u8; 4], [u8; 4])]) -> String {
        let hex = |bytes: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(bytes));
        let lines =
            routes.iter().map(|(to, mask)| format!("eth0\t{}\t0\t1\t0\t0\t0\t{}\t0\t0\t0\n", hex(*to), hex(*mask)));
        format!("Iface\tDestination\t…\n{}", lines.collect::<String>())
    }

    #[test]
    fn address_range_avoids_existing_routes() {
        let all =
            table(&[([0, 0, 0, 0], [0, 0, 0, 0]), ([10, 64, 2, 0], [255, 255, 255, 0]), ([10, 64, 5, 7], [255; 4])]);
        let found: Vec<Ipv4Addr> = (0..4).map(|seed| free(&all, seed).expect("most are free").host()).collect();
        let address = |third| Ipv4Addr::new(10, 64, third, 1);
        assert_eq!(found, [address(0), address(6), address(6), address(6)]);
        assert_eq!(free(&table(&[([10, 0, 0, 0], [255, 0, 0, 0])]), 0), None, "all of 10/8 is somebody's");
    }

    #[test]
    fn directory_reuses_its_address_range() {
        let dir = tempfile::tempdir().expect("a folder");
        let first = Link::choose(dir.path(), None).expect("chosen");
        assert_eq!(Link::choose(dir.path(), Some(Ipv4Addr::new(10, 1, 2, 0))).expect("found"), first);
        let other = tempfile::tempdir().expect("a folder");
        let wanted = Link::choose(other.path(), Some(Ipv4Addr::new(10, 1, 2, 0))).expect("taken");
        assert_eq!((wanted.node(), wanted.pods().as_str()), (Ipv4Addr::new(10, 1, 2, 2), "10.1.3.0/24"));
        assert!(wanted.interface().len() <= 15, "the kernel takes no longer name");
        let odd = tempfile::tempdir().expect("a folder");
        assert!(Link::choose(odd.path(), Some(Ipv4Addr::new(10, 1, 3, 0))).is_err(), "no /23 begins there");
    }
}
