//! The tier of each test, and how it uses the machine.

/// A part of the tests that one command runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// Tests that take seconds, and start no federation. `tests/run` includes them.
    Quick,
    /// The rest of `tests/run`, which needs no root rights, Go or container images.
    Standard,
    /// `tests/run --system`.
    System,
}

/// How a test uses the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Load {
    /// Starts Ray, Spark, PyTorch or a thousand nodes, or sends huge requests. Several at once miss their time limits.
    Heavy,
    /// Starts a control plane, and measures reactions that must take less than a second or two. It gets a higher priority.
    Timed,
    /// Starts a control plane of Kubernetes.
    ControlPlane,
    /// Uses real timers, and often waits for them.
    Light,
    /// Runs in simulated time. It gets only the remaining CPU time, and may stall for many seconds.
    CpuBound,
}

/// The tier and the load of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Class {
    pub tier: Tier,
    pub load: Load,
}

/// The label of tests that must run in one process, because they share a control plane.
pub const SHARED: &str = "shared";

/// Returns true if each test of a program is scheduled by itself.
pub fn is_split(program: &str) -> bool {
    matches!(program, "end-to-end/processes" | "agent/kubernetes" | "testbed/kubernetes")
}

/// Returns the class of a program's tests, unless they have a label.
pub fn of_program(program: &str) -> Class {
    let package = program.split('/').next().unwrap_or(program);
    match program {
        "agent/runtime_ray" | "agent/runtime_spark" => Class { tier: Tier::System, load: Load::Heavy },
        "agent/kubernetes" | "testbed/kubernetes" | "xtask/kubernetes" => {
            Class { tier: Tier::System, load: Load::ControlPlane }
        }
        "end-to-end/browser" => Class { tier: Tier::System, load: Load::Light },
        "end-to-end/processes" | "agent/runtime_recover" => Class { tier: Tier::Standard, load: Load::Light },
        "tests/simulation" => Class { tier: Tier::Standard, load: Load::CpuBound },
        _ if package.starts_with("engine") || package == "replay" => Class { tier: Tier::Quick, load: Load::CpuBound },
        _ => Class { tier: Tier::Quick, load: Load::Light },
    }
}

/// Returns the class that a label in a program's list of tests stands for.
pub fn of_label(label: &str) -> Option<Class> {
    match label {
        "heavy" => Some(Class { tier: Tier::Standard, load: Load::Heavy }),
        "system" => Some(Class { tier: Tier::System, load: Load::Light }),
        "timed" | SHARED => Some(Class { tier: Tier::System, load: Load::Timed }),
        "kubernetes" => Some(Class { tier: Tier::System, load: Load::ControlPlane }),
        "frameworks" => Some(Class { tier: Tier::System, load: Load::Heavy }),
        _ => None,
    }
}
