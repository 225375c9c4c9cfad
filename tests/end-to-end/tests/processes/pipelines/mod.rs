//! The clients with which pipelines submit jobs, unchanged.

pub mod ray;
pub mod spark;
pub mod tools;
