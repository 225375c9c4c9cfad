//! Which tests run beside which others.

/// A queue of programs that run one after the other, in parallel to other lanes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Heavy,
    Main,
    Compute,
}

/// How tests use the machine. Their lane, priority and start time each follow from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Tests that start Ray, Spark, PyTorch or a thousand nodes, or send huge requests, one at a time. Each needs a
    /// core, and several at once miss their time limits and leases.
    Heavy,
    /// Tests that mostly wait for processes, containers, the network or time limits. Each program runs several at once,
    /// many with a control plane of their own, so a second lane of them would starve them all.
    Waiting,
    /// Short tests that may use real timers.
    Timed,
    /// Tests that run in simulated time.
    CpuBound,
}

impl Kind {
    /// Returns true if the tests begin during the build. The others leave the CPU to it.
    pub fn starts_during_build(self) -> bool {
        matches!(self, Self::Heavy | Self::Waiting)
    }

    /// Returns true if the tests get only the remaining CPU time, so that they may stall for many seconds.
    pub fn has_lowest_priority(self) -> bool {
        self == Self::CpuBound
    }
}

/// The modules of `tests/processes` with heavy tests.
const HEAVY_MODULES: [&str; 8] =
    ["real_node::", "torch::", "laptop::pipeline", "pipelines::", "demo::", "dashboard::", "budgets::", "large::"];

/// Returns the runs that together make all tests of a program, each with its kind and arguments.
pub fn runs(program: &str) -> Vec<(Kind, Vec<&'static str>)> {
    let kind = match program {
        "tests/processes" => {
            let others = HEAVY_MODULES.iter().flat_map(|module| ["--skip", module]).collect();
            let heavy = HEAVY_MODULES.map(|module| (Kind::Heavy, vec!["--test-threads=1", module]));
            return heavy.into_iter().chain([(Kind::Waiting, others)]).collect();
        }
        "agent/runtime_ray" | "agent/runtime_spark" => Kind::Heavy,
        "agent/kubernetes" | "agent/runtime_recover" | "testbed/kubernetes" | "tests/browser" | "xtask/kubernetes" => {
            Kind::Waiting
        }
        "tests/simulation" | "tests/simulation_kubernetes" => Kind::CpuBound,
        _ if matches!(program.split('/').next(), Some("engine" | "replay")) => Kind::CpuBound,
        _ => Kind::Timed,
    };
    vec![(kind, vec![])]
}

/// Returns the lane of a run in `tests/run`. Timed tests follow the waiting ones, so that they don't compete.
pub fn complete(kind: Kind) -> Lane {
    match kind {
        Kind::Heavy => Lane::Heavy,
        Kind::Waiting | Kind::Timed => Lane::Main,
        Kind::CpuBound => Lane::Compute,
    }
}

/// Returns the lane of a run in `tests/run --quick`, or `None` if it needs other programs or takes minutes.
pub fn quick(program: &str, kind: Kind) -> Option<Lane> {
    match program {
        "tests/simulation" | "tests/simulation_kubernetes" => None,
        // These wait for much of their time, and no other lane keeps the cores busy here.
        "agent/runtime_batch" | "api/all" | "cli/cli" | "pod-guard/pod" | "tests/nvml" => Some(Lane::Main),
        _ => matches!(kind, Kind::Timed | Kind::CpuBound).then_some(Lane::Compute),
    }
}
