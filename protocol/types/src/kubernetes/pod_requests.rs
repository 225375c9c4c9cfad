//! Resource requests of pods, and their sum as Kubernetes' scheduler computes it (`PodRequests`).

use crate::resources::Resources;

/// The resources that a pod requests, or that a node has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Takes {
    /// Thousandths of a core.
    pub cpu_milli: u64,
    /// MiB.
    pub memory_mib: u64,
    /// The GPU resources of device plugins in units, sorted by name. Resources with 0 units are
    /// left out.
    pub gpus: Vec<(Box<str>, u64)>,
}

impl Takes {
    /// Returns the units of a resource.
    pub fn units(&self, resource: &str) -> u64 {
        self.gpus.iter().find(|(name, _)| **name == *resource).map_or(0, |(_, units)| *units)
    }

    /// Returns the resources with this one as the only GPU resource. A unit is 1000 thousandths.
    pub fn of(&self, resource: &str) -> Resources {
        let gpu_milli = self.units(resource).saturating_mul(1000);
        Resources { cpu_milli: self.cpu_milli, memory_mib: self.memory_mib, gpu_milli }
    }

    /// Combines each resource with that of `other`.
    fn combine(&mut self, other: &Takes, how: impl Fn(u64, u64) -> u64) {
        self.cpu_milli = how(self.cpu_milli, other.cpu_milli);
        self.memory_mib = how(self.memory_mib, other.memory_mib);
        for (resource, units) in &mut self.gpus {
            *units = how(*units, other.units(resource));
        }
        for (resource, units) in &other.gpus {
            if let Err(at) = self.gpus.binary_search_by(|(name, _)| name.cmp(resource)) {
                self.gpus.insert(at, (resource.clone(), how(0, *units)));
            }
        }
        self.gpus.retain(|(_, units)| *units > 0);
    }

    /// Adds the requests of another pod.
    pub fn add(&mut self, other: &Takes) {
        self.combine(other, u64::saturating_add);
    }

    /// Subtracts the requests of another pod.
    pub fn take_out(&mut self, other: &Takes) {
        self.combine(other, u64::saturating_sub);
    }

    /// Returns the larger request for each resource.
    pub fn most(mut self, other: &Takes) -> Takes {
        self.combine(other, u64::max);
        self
    }

    /// Returns the sum.
    pub fn plus(mut self, other: &Takes) -> Takes {
        self.add(other);
        self
    }

    /// Returns the requests of a whole pod from those of its containers and init containers. The
    /// boolean is true for sidecars, the init containers that keep running.
    pub fn together(
        running: impl IntoIterator<Item = Takes>,
        starting: impl IntoIterator<Item = (Takes, bool)>,
    ) -> Takes {
        let all = running.into_iter().fold(Takes::default(), |all, own| all.plus(&own));
        // An init container runs beside the sidecars that were started before it, but before all
        // other containers.
        let (mut sidecars, mut most) = (Takes::default(), Takes::default());
        for (own, stays) in starting {
            let with_sidecars = own.plus(&sidecars);
            most = most.most(&with_sidecars);
            if stays {
                sidecars = with_sidecars;
            }
        }
        all.plus(&sidecars).most(&most)
    }
}
