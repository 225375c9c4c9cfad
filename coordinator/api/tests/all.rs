//! Tests of the API and the pages with a real engine. They are one program, because each further
//! one would have to link the coordinator again.

#![allow(clippy::unwrap_used)]

mod api_archive;
mod api_arrays;
mod api_bulk;
mod api_compatibility;
mod api_console;
mod api_controls;
mod api_cordons;
mod api_core;
mod api_dashboard;
mod api_data;
mod api_fleet;
mod api_history;
mod api_issuer;
mod api_job_status;
mod api_kinds;
mod api_kubernetes;
mod api_logs;
mod api_manifests;
mod api_metrics;
mod api_origin;
mod api_overcommit;
mod api_pages;
mod api_past;
mod api_pipelines;
mod api_pools;
mod api_queue;
mod api_ray;
mod api_restored;
mod api_revocations;
mod api_sign_in;
mod api_trials;
mod api_upkeep;
mod api_watch;
mod api_watch_busy;
mod api_workloads;

/// The product's allocator. These tests would spend a tenth of their time in that of glibc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
