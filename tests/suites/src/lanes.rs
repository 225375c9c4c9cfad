//! Which tests run beside which others.

/// The programs of a lane run one after the other, in parallel to other lanes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Tests that start Ray, Spark, PyTorch or a thousand nodes, or send huge requests, one at a time. Each needs a
    /// core, and several at once miss their time limits and leases.
    Heavy,
    /// Tests that mostly wait for processes, containers, the network or time limits. Each program runs several at once,
    /// many with a control plane of their own, so a second such lane would starve them all.
    Waiting,
    /// Short tests that may use real timers. They begin after the build.
    Timed,
    /// Tests that run in simulated time. They have the lowest priority and use the remaining CPU time, so they may
    /// stall for many seconds.
    CpuBound,
}

/// The modules of `tests/processes` with such tests.
const HEAVY_MODULES: [&str; 6] = ["real_node::", "torch::", "demo::", "dashboard::", "budgets::", "large::"];

/// Returns the runs that together make all tests of a program, each with its lane and arguments.
pub fn runs(program: &str) -> Vec<(Lane, Vec<&'static str>)> {
    let lane = match program {
        "tests/processes" => {
            let others = HEAVY_MODULES.iter().flat_map(|module| ["--skip", module]).collect();
            let heavy = HEAVY_MODULES.map(|module| (Lane::Heavy, vec!["--test-threads=1", module]));
            return heavy.into_iter().chain([(Lane::Waiting, others)]).collect();
        }
        "agent/runtime_ray" | "agent/runtime_spark" => Lane::Heavy,
        "agent/kubernetes" | "agent/runtime_recover" | "testbed/kubernetes" | "tests/browser" | "xtask/kubernetes" => {
            Lane::Waiting
        }
        "tests/simulation" | "tests/simulation_kubernetes" => Lane::CpuBound,
        _ if matches!(program.split('/').next(), Some("engine" | "replay")) => Lane::CpuBound,
        _ => Lane::Timed,
    };
    vec![(lane, vec![])]
}

/// Returns the lane of a run in `tests/run`. Timed tests follow the waiting ones, so that they don't compete.
pub fn complete(lane: Lane) -> Lane {
    if lane == Lane::Timed { Lane::Waiting } else { lane }
}

/// Returns the lane of a run in `tests/run --quick`, or `None` if it needs other programs or takes minutes.
pub fn quick(program: &str, lane: Lane) -> Option<Lane> {
    match program {
        "tests/simulation" | "tests/simulation_kubernetes" => None,
        // These wait for much of their time, and no other lane keeps the cores busy here.
        "agent/runtime_batch" | "api/all" | "cli/cli" | "pod-guard/pod" | "tests/nvml" => Some(Lane::Waiting),
        _ => matches!(lane, Lane::Timed | Lane::CpuBound).then_some(Lane::CpuBound),
    }
}
