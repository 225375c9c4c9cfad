//! System tests with real processes: the `tidewater` program is run as users do, and is killed,
//! paused and deprived of resources.
//!
//! Each test has its own folder, ports and processes. It ends its processes by their IDs, and fails
//! if any remain. Tests that this machine can't run are listed as ignored, with the reason.
//! `TIDEWATER_SEED=N` changes the random times of kills, and a failure prints its seed.

mod adoption;
mod ageing;
mod api;
mod arrays;
mod attempts;
mod autoscaling;
mod backup;
mod bad_starts;
mod balancer;
mod budgets;
mod certificates;
mod chart;
mod clients;
mod clouds;
mod commands;
mod compute_domains;
mod conformance;
mod console;
mod cordons;
mod crashes;
mod cut;
mod damage;
mod dashboard;
mod demo;
mod deploy;
mod dev;
mod doctor;
mod environment;
mod eviction;
mod exhausted;
mod failover;
mod federation;
mod fenced;
mod flux;
mod full_fleet;
mod gpus;
mod grace;
mod histories;
mod hub;
mod install;
mod issuers;
mod kinds;
mod kubectl;
mod kubernetes;
mod landing;
mod laptop;
mod large;
mod leadership;
mod ledger;
mod linearizability;
mod list;
mod manifests;
mod manual;
mod monitoring;
mod native_ray;
mod nodes;
mod operators;
mod packages;
mod parity;
mod paths;
mod pauses;
mod pipelines;
mod planes;
mod pod_policy;
mod prices;
mod program;
mod proxies;
mod readme;
mod real_node;
mod relay;
mod releases;
mod rights;
mod schedules;
mod shares;
mod sign_in;
mod takeover;
mod task_pages;
mod tenants;
mod tokens;
mod torch;
mod transports;
mod upgrades;
mod upkeep;
mod usage;
mod users;
mod workstation;

use std::process::ExitCode;

use environment::TestEnvironment;
use libtest_mimic::{Arguments, Completion, Failed, Trial};
use testbed::images::program::PackError;
use testbed::{BuildError, ImageError, MissingPrerequisite};

/// The result of a test.
pub enum TestResult {
    /// The test has passed.
    Passed,
    /// This machine can't run the test.
    Unsupported(String),
}

type Test = fn(&TestEnvironment) -> anyhow::Result<TestResult>;

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Each test starts several processes. More tests at once would only overload the machine.
    arguments.test_threads.get_or_insert(3);
    if !arguments.list
        && let Err(error) = program::build()
    {
        eprintln!("{error:#}");
        return ExitCode::FAILURE;
    }
    let trial = |(name, test): &'static (&str, Test)| Trial::ignorable_test(*name, move || run(name, *test));
    let mut trials = vec![];
    for (label, tests) in list::LABELLED {
        trials.extend(tests.iter().map(|test| trial(test).with_kind(label)));
    }
    trials.extend(list::BEFORE_RELEASE.iter().map(|test| trial(test).with_kind("system").with_ignored_flag(true)));
    libtest_mimic::run(&arguments, trials).exit_code()
}

fn run(name: &str, test: Test) -> Result<Completion, Failed> {
    let began = std::time::Instant::now();
    let test_env = TestEnvironment::new(name).map_err(|e| format!("{e:#}"))?;
    let outcome = test(&test_env);
    // Remaining processes are reported only if the test itself has passed. A failed test ends its
    // processes, and its own error matters more.
    let outcome = outcome.and_then(|done| test_env.finish().map(|()| done));
    eprintln!("    {name}: {:.1} s", began.elapsed().as_secs_f64());
    match outcome {
        Ok(TestResult::Passed) => Ok(Completion::Completed),
        Ok(TestResult::Unsupported(why)) => Ok(Completion::ignored_with(why)),
        Err(error) if is_missing_prerequisite(&error) => Ok(Completion::ignored_with(format!("{error:#}"))),
        Err(error) => Err(format!("{error:#}").into()),
    }
}

/// Returns true if the test bed reports that this machine lacks a prerequisite.
fn is_missing_prerequisite(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(BuildError::is_missing_prerequisite)
        || error.downcast_ref().is_some_and(ImageError::is_missing_prerequisite)
        || error.is::<MissingPrerequisite>()
        || matches!(error.downcast_ref(), Some(PackError::Licence(_)))
}
