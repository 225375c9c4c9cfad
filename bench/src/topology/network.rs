//! Nodes in domains, such as leaves or racks, and those under spines.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};

use super::jobs::{Demand, Shape};

#[derive(Clone)]
pub struct Network {
    /// The GPUs of each node.
    pub gpus: u8,
    /// By node.
    pub free: Vec<u8>,
    pub domain_of: Vec<usize>,
    /// The nodes of each domain.
    pub domains: Vec<Vec<usize>>,
    /// The number of entirely free ones among them.
    pub whole: Vec<usize>,
    /// The domains of each spine.
    pub spines: Vec<Vec<usize>>,
}

impl Network {
    /// Makes a network from the spine and the domain of each node.
    fn new<K: Ord + Clone>(gpus: u8, places: Vec<(K, K)>) -> Self {
        let mut by_place: BTreeMap<(K, K), Vec<usize>> = BTreeMap::new();
        places.iter().zip(0..).for_each(|(place, node)| by_place.entry(place.clone()).or_default().push(node));
        let mut domain_of = vec![0; places.len()];
        let mut spines: BTreeMap<&K, Vec<usize>> = BTreeMap::new();
        for (domain, ((spine, _), nodes)) in by_place.iter().enumerate() {
            nodes.iter().for_each(|node| domain_of[*node] = domain);
            spines.entry(spine).or_default().push(domain);
        }
        let spines = spines.into_values().collect();
        let domains: Vec<Vec<usize>> = by_place.into_values().collect();
        Self {
            gpus,
            free: vec![gpus; places.len()],
            domain_of,
            whole: domains.iter().map(Vec::len).collect(),
            domains,
            spines,
        }
    }

    /// Reads the hosts of Alibaba's Lingjun cluster, if the trace is there.
    pub fn lingjun() -> Result<Option<Self>> {
        let file = crate::quality::traces("lingjun").join("topo.csv");
        if !file.exists() {
            eprintln!("skipped: the trace is not at {} (see TIDEWATER_TRACES)", file.display());
            return Ok(None);
        }
        let text = std::fs::read_to_string(&file)?;
        let place = |line: &str| match line.trim().split(',').collect::<Vec<_>>()[..] {
            [_, _, spine, leaf] => Some((spine.to_owned(), leaf.to_owned())),
            _ => None,
        };
        let places = text.lines().skip(1).map(place).collect::<Option<_>>();
        Ok(Some(Self::new(
            8,
            places.with_context(|| format!("{} needs the columns ip, DSW, PSW and ASW", file.display()))?,
        )))
    }

    /// Returns 64 NVL72 racks. Every fiftieth node is broken, and left out.
    pub fn racks() -> Self {
        Self::new(4, (0..64 * 18).filter(|node| node % 50 != 7).map(|node| (0, node / 18)).collect())
    }

    /// Returns the size of its largest domain.
    pub fn largest(&self) -> usize {
        self.domains.iter().map(Vec::len).max().unwrap_or(0)
    }

    /// Returns the fewest domains that hold a job now. The roomiest ones do, if any do.
    pub fn fewest_domains(&self, shape: Shape) -> Option<usize> {
        if shape.gpus < self.gpus {
            return self.free.iter().any(|free| *free >= shape.gpus).then_some(1);
        }
        let mut rooms: Vec<usize> =
            self.whole.iter().map(|nodes| nodes / shape.unit() * shape.unit()).filter(|room| *room > 0).collect();
        rooms.sort_unstable_by(|one, other| other.cmp(one));
        let mut found = 0;
        let last = rooms.iter().position(|room| {
            found += room;
            found >= shape.members
        });
        last.map(|last| last + 1)
    }

    /// Checks a placement and allocates it. Returns the number of its domains.
    pub fn take(&mut self, shape: Shape, nodes: &[usize]) -> Result<usize> {
        let runs: Vec<usize> =
            nodes.chunk_by(|one, other| self.domain_of[*one] == self.domain_of[*other]).map(<[_]>::len).collect();
        ensure!(nodes.len() == shape.members, "{} nodes for {shape:?}", nodes.len());
        ensure!(
            shape.demand == Demand::Prefer || runs.iter().all(|run| run % shape.unit() == 0),
            "{shape:?} is split: {runs:?}"
        );
        for &node in nodes {
            self.whole[self.domain_of[node]] -= usize::from(self.free[node] == self.gpus);
            self.free[node] = self.free[node].checked_sub(shape.gpus).context("a GPU is assigned twice")?;
        }
        // A domain whose ranks are not adjacent counts several times.
        Ok(runs.len())
    }

    pub fn give(&mut self, node: usize, gpus: u8) {
        self.free[node] += gpus;
        self.whole[self.domain_of[node]] += usize::from(self.free[node] == self.gpus);
    }
}
