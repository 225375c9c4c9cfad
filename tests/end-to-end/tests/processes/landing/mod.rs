//! Pods land where the plan says, and only what Kubernetes accepts is planned. The API server, the controllers and the
//! scheduler are Kubernetes' own, and kwok simulates the kubelets. Nothing here shares code with the planner.

pub mod cases;
pub mod cluster;
mod filters;
mod generator;
mod layout;
pub mod objects;
pub mod random;
mod scenario;
mod spread;
mod topology;
mod watch;
