//! How a Kubernetes node allocates its devices: by which resource, in how many parts, and whether
//! they are slices of GPUs.
//!
//! One kind of device counts per node. Pods request units of its resource: devices, or parts of
//! devices if the device plugin shares them (`replicas`). For slices and shared devices, only the
//! number of used units counts, which Kubernetes knows: which of them a pod got makes no difference
//! to the free capacity.
//!
//! If claims allocate devices (`resource.k8s.io`), the API server names the exact devices of each
//! claim, and devices have permanent names. Then nothing is estimated, for GPUs and slices alike.

use protocol::capacity::Sharing;

/// The devices of a node as Kubernetes counts them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// The resource that pods request, such as `nvidia.com/gpu`, `nvidia.com/gpu.shared` or
    /// `nvidia.com/mig-1g.10gb`. If claims allocate the devices: their device class, such as
    /// `gpu.nvidia.com`.
    pub resource: Box<str>,
    /// The number of allocatable units (`status.allocatable`, or devices without a taint that
    /// excludes all pods).
    pub units: u32,
    /// Whether a unit is a device or a part of one: [`Sharing::Whole`] or [`Sharing::Parts`].
    pub sharing: Sharing,
    /// True if the devices are MIG slices of GPUs.
    pub slices: bool,
    /// The individual devices, if claims allocate them.
    pub claims: Option<Box<ByClaims>>,
}

/// Devices that claims allocate, all of one model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ByClaims {
    /// The product names that their driver reports. Selectors of claims match these.
    pub products: Box<[Box<str>]>,
    /// The profile that their driver reports, if they are MIG slices.
    pub profile: Option<Box<str>>,
    /// The devices.
    pub devices: Box<[ClaimDevice]>,
}

/// A device that claims allocate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimDevice {
    /// Its UUID, or `POOL/NAME` if its driver reports none.
    pub id: Box<str>,
    /// True if it can be allocated: it has no taint that excludes all pods.
    pub open: bool,
}

impl Offer {
    /// Returns an offer of whole devices.
    pub fn whole(devices: u16) -> Self {
        let (resource, sharing) = (protocol::kubernetes::GPU.into(), Sharing::Whole);
        Self { resource, units: devices.into(), sharing, slices: false, claims: None }
    }

    /// Returns the number of units per device.
    pub fn parts(&self) -> u32 {
        match self.sharing {
            Sharing::Parts(parts) => u32::from(parts.max(1)),
            Sharing::Any | Sharing::Whole => 1,
        }
    }

    /// Returns the number of devices, including those that are not or only partly allocatable.
    pub fn devices(&self) -> u16 {
        let listed = self.claims.as_ref().map(|claims| claims.devices.len());
        let counted = || usize::try_from(self.units.div_ceil(self.parts())).ok();
        listed.or_else(counted).and_then(|devices| u16::try_from(devices).ok()).unwrap_or(u16::MAX)
    }

    /// Returns true if only the number of used units determines the free capacity.
    pub fn is_counted(&self) -> bool {
        self.claims.is_none() && (self.slices || self.parts() > 1)
    }
}
