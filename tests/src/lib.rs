//! Code that system tests share: the simulation, a browser, and the path of the fake NVIDIA library.

pub mod chromium;
pub mod fake_nvml;
pub mod simulation;
