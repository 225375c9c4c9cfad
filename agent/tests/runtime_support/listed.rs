//! Tests that need a framework. They run one at a time if the framework can run here, and are
//! otherwise listed as ignored with the reason.
#![allow(unused_macros, unused_imports)] // Not every test program needs a framework.

use std::future::Future;
use std::pin::Pin;
use std::time::Instant;

use agent::runtime::Runtime;
use libtest_mimic::{Arguments, Completion, Trial};
use protocol::workload::Framework;

use super::Rig;

/// A test with its name.
pub type Listed = (&'static str, fn() -> Pin<Box<dyn Future<Output = ()>>>);

/// Lists async functions as tests.
macro_rules! tests {
    ($($name:ident),* $(,)?) => {
        vec![$((stringify!($name), || Box::pin($name()))),*]
    };
}
pub(crate) use tests;

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Runtime::new().unwrap().block_on(work)
}

/// Runs the tests of a file and ends the process.
pub fn run(framework: Framework, tests: Vec<Listed>) {
    let mut arguments = Arguments::from_args();
    // Each test has about 25 processes.
    arguments.test_threads = Some(1);
    let dir = tempfile::tempdir().unwrap();
    let checks = block_on(async { Rig::new(dir.path()).runtime.frameworks().await });
    let missing = checks.into_iter().find(|check| check.framework == framework).unwrap().missing;
    let trials = tests.into_iter().map(|(name, test)| {
        let missing = missing.clone();
        Trial::ignorable_test(name, move || {
            if let Some(reason) = missing {
                return Ok(Completion::ignored_with(reason));
            }
            let began = Instant::now();
            block_on(test());
            eprintln!("    {name}: {:.1} s", began.elapsed().as_secs_f64());
            Ok(Completion::Completed)
        })
    });
    libtest_mimic::run(&arguments, trials.collect()).exit();
}
