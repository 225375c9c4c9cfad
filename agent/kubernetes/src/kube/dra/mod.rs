//! GPUs that Kubernetes allocates by claims (dynamic resource allocation, `resource.k8s.io/v1`).
//! NVIDIA's driver describes a node's devices in ResourceSlices, and ResourceClaims hold them.
//!
//! | object | effect |
//! |---|---|
//! | slices of an older generation of a pool, or of an incomplete one | ignored, as by the scheduler |
//! | a device of type `gpu`, or a permanent one of type `mig` | counts |
//! | a GPU whose slices are created on demand (`consumesCounters`) | counts as a whole; one held slice holds all of it |
//! | those slices | don't count: they are parts of that GPU |
//! | a device that several claims can share (`allowMultipleAllocations`) | doesn't count |
//! | a device with a taint `NoSchedule` or `NoExecute`, in its slice or by a DeviceTaintRule | counts, but is not allocated |
//! | an allocated claim, even if no pod has reserved it | holds its devices, each once |
//! | devices allocated for administration (`adminAccess`) | not held |
//! | devices that don't belong to a single node | ignored |
//!
//! Where the device plugin offers anything on a node too, its resource counts and the slices don't:
//! both describe the same GPUs, and pods that were launched by the plugin's resource continue.
//! Devices that claims hold are still subtracted there.

mod discovery;
mod objects;
mod offer;
mod store;
mod summary;
mod taints;

pub(super) use discovery::{ClaimUpdate, SliceUpdate, follow_devices};
pub(crate) use discovery::{NodeSlices, any_slice, slices_of};
pub(super) use objects::{ClaimObject, SliceObject};
pub(crate) use offer::read_node;
pub(super) use store::DeviceStore;
pub(super) use taints::{TaintRule, TaintRuleObject, excluding_taint};

/// NVIDIA's driver, which is also the domain of its devices' attributes.
pub(crate) const DRIVER: &str = "gpu.nvidia.com";
/// The driver's device classes: whole GPUs, and MIG slices.
pub(super) const GPU_CLASS: &str = "gpu.nvidia.com";
pub(super) const SLICE_CLASS: &str = "mig.nvidia.com";
