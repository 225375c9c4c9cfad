//! Finds out where a gang can run, and where it runs best. Reads state and capacity, and changes
//! neither. Used by `queue` and `plan`, and for traces through `placer`.
//!
//! | | |
//! |---|---|
//! | `clusters`, `free_capacity`, `node_classes`, `free_resources`, `models`, `profiles` | the clusters of a plan, and what is free in them; `plan_cache` keeps them for the next plan |
//! | `evaluation`, `requirements`, `obstacles`, `exclusions`, `avoidance`, `price` | whether a cluster is feasible for a gang, and if not, why |
//! | `fit`, `accepted_models`, `assignment`, `exact_search` | whether a gang fits into free capacity, and on which nodes |
//! | `filters` | the filters of kube-scheduler that are checked node by node |
//! | `zones`, `architecture`, `gpu_taints` | keeping a gang in one zone, off Arm nodes, and off GPU nodes |
//! | `topology` | keeping a gang in few network domains |
//! | `score`, `waste`, `model_demand`, `cutting_stock` | which of several placements is best |
//! | `ranking` | the best nodes of a cluster for a group, without a look at all of them |
//! | `decision` | the reasons that a binding records |
//! | `placer` | the clusters together with the waste model |

mod accepted_models;
pub(crate) mod architecture;
mod assignment;
pub(crate) mod avoidance;
pub(crate) mod clusters;
mod cutting_stock;
pub(crate) mod decision;
pub(crate) mod evaluation;
mod exact_search;
pub(crate) mod exclusions;
pub(crate) mod filters;
pub(crate) mod fit;
pub(crate) mod free_capacity;
pub(crate) mod free_resources;
pub(crate) mod gpu_taints;
mod model_demand;
pub(crate) mod models;
mod node_classes;
pub(crate) mod obstacles;
pub(crate) mod placer;
pub(crate) mod plan_cache;
pub(crate) mod price;
pub(crate) mod profiles;
mod ranking;
mod score;
pub(crate) mod topology;
mod waste;
pub(crate) mod zones;
