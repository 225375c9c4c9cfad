//! Kinds that are described by definitions, with their real controllers. kwok simulates the nodes, except in `training`.

pub mod added;
pub mod lifecycle;
pub mod samples;
pub mod serving;
mod stage;
pub mod training;
