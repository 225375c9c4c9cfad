//! Kinds that are described by definitions, with their real controllers. kwok simulates the nodes, except in `training`.

pub mod added;
pub mod lifecycle;
pub mod ray_serve;
pub mod samples;
pub mod serving;
pub mod stage;
pub mod training;
