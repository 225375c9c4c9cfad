//! Code that the end-to-end tests share: a browser, and the path of the fake NVIDIA library.

pub mod chromium;
pub mod fake_nvml;
