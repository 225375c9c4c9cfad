//! Which tests run beside which others.

/// The programs of a lane run one after the other, in parallel to other lanes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Tests that start Ray or Spark, one at a time. Each needs a core, and several at once miss
    /// their time limits.
    Frameworks,
    /// Tests of the product's processes, which mostly wait.
    Processes,
    /// Other tests that mostly wait for processes, containers, the network or time limits.
    Waiting,
    /// CPU-bound tests. They have the lowest priority, and use the remaining CPU time.
    CpuBound,
}

/// The modules of `tests/processes` that start Ray or Spark.
const FRAMEWORK_MODULES: [&str; 3] = ["real_node::", "demo::", "dashboard::"];

/// Returns the runs that together make all tests of a program, each with its lane and arguments.
pub fn runs(program: &str) -> Vec<(Lane, Vec<&'static str>)> {
    let lane = match program {
        "tests/processes" => {
            let others = FRAMEWORK_MODULES.iter().flat_map(|module| ["--skip", module]).collect();
            let frameworks = FRAMEWORK_MODULES.map(|module| (Lane::Frameworks, vec!["--test-threads=1", module]));
            return frameworks.into_iter().chain([(Lane::Processes, others)]).collect();
        }
        "agent/runtime_ray" | "agent/runtime_spark" => Lane::Frameworks,
        "agent/kubernetes" | "agent/runtime_recover" | "testbed/kubernetes" | "tests/browser" | "xtask/kubernetes" => {
            Lane::Waiting
        }
        _ => Lane::CpuBound,
    };
    vec![(lane, vec![])]
}
