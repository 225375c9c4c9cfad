//! The Go module of each program, and its build options. Versions and checksums are in the `go.mod`
//! and `go.sum` files below `tests/testbed/go/`, which are compiled into this crate.

use ring::digest::{Context, SHA256};

use super::Tool;

impl Tool {
    /// Returns its Go package.
    pub(super) fn package(self) -> &'static str {
        match self {
            // The root package of the server module is the server's main package.
            Tool::Etcd => "go.etcd.io/etcd/server/v3",
            Tool::ApiServer => "k8s.io/kubernetes/cmd/kube-apiserver",
            Tool::ControllerManager => "k8s.io/kubernetes/cmd/kube-controller-manager",
            Tool::Scheduler => "k8s.io/kubernetes/cmd/kube-scheduler",
            Tool::Kubectl => "k8s.io/kubernetes/cmd/kubectl",
            Tool::Kwok => "sigs.k8s.io/kwok/cmd/kwok",
            Tool::Kubelet => "k8s.io/kubernetes/cmd/kubelet",
            Tool::KubeProxy => "k8s.io/kubernetes/cmd/kube-proxy",
            // A build with only the necessary plugins. The others mostly need libraries of cloud
            // providers.
            Tool::CoreDns => ".",
            Tool::KubeRay => "github.com/ray-project/kuberay/ray-operator",
            Tool::SparkOperator => "github.com/kubeflow/spark-operator/v2/cmd/operator",
            Tool::DevicePlugin => "github.com/NVIDIA/k8s-device-plugin/cmd/nvidia-device-plugin",
            Tool::TrainingOperator => "./training",
            Tool::JobSet => "sigs.k8s.io/jobset",
            Tool::LeaderWorkerSet => "sigs.k8s.io/lws/cmd",
            Tool::MpiOperator => "./mpi",
            Tool::Trainer => "github.com/kubeflow/trainer/v2/cmd/trainer-controller-manager",
            Tool::VolcanoWebhooks => "volcano.sh/volcano/cmd/webhook-manager",
            Tool::VolcanoControllers => "volcano.sh/volcano/cmd/controller-manager",
            Tool::VolcanoScheduler => "volcano.sh/volcano/cmd/scheduler",
            Tool::Karpenter => "sigs.k8s.io/karpenter/kwok",
            Tool::Kueue => "sigs.k8s.io/kueue/cmd/kueue",
        }
    }

    pub(super) fn module(self) -> &'static Module {
        match self {
            Tool::Etcd => &ETCD,
            Tool::ApiServer | Tool::ControllerManager | Tool::Scheduler => &KUBERNETES,
            Tool::Kubectl | Tool::Kubelet | Tool::KubeProxy => &KUBERNETES,
            Tool::Kwok => &KWOK,
            Tool::CoreDns => &COREDNS,
            Tool::KubeRay => &KUBERAY,
            Tool::SparkOperator => &SPARK_OPERATOR,
            Tool::DevicePlugin => &DEVICE_PLUGIN,
            Tool::TrainingOperator | Tool::JobSet | Tool::LeaderWorkerSet => &OPERATORS,
            Tool::MpiOperator | Tool::Trainer => &OPERATORS,
            Tool::VolcanoWebhooks | Tool::VolcanoControllers | Tool::VolcanoScheduler => &VOLCANO,
            Tool::Karpenter => &KARPENTER,
            Tool::Kueue => &KUEUE,
        }
    }

    /// Returns the path and pinned version of the module that has the program's code.
    pub(super) fn origin(self) -> (&'static str, &'static str) {
        let package = match self {
            Tool::CoreDns => "github.com/coredns/coredns",
            Tool::TrainingOperator => "github.com/kubeflow/training-operator",
            Tool::MpiOperator => "github.com/kubeflow/mpi-operator",
            _ => self.package(),
        };
        let lines = self.module().go_mod.lines().filter(|line| !line.contains("=>") && !line.ends_with("// indirect"));
        let mut required = lines.filter_map(|line| line.trim_start_matches("require ").trim().split_once(' '));
        required.find(|(path, _)| format!("{package}/").starts_with(&format!("{path}/"))).unwrap_or(("", ""))
    }
}

/// A Go module from which programs are built.
#[derive(Debug)]
pub(super) struct Module {
    pub name: &'static str,
    pub go_mod: &'static str,
    pub go_sum: &'static str,
    /// The paths and contents of its source files: `tools.go` refers to packages of other modules,
    /// and each `main.go` is a program.
    pub sources: &'static [(&'static str, &'static str)],
    /// Linker flags. They set the version as Kubernetes' own build does; without them the programs
    /// report v0.0.0.
    linker: &'static str,
    /// Flags for the C linker, if parts of the module are written in C.
    c: Option<&'static str>,
}

macro_rules! module {
    ($name:literal, $linker:expr) => {
        module!($name, $linker, "tools.go")
    };
    ($name:literal, $linker:expr, $($source:literal),+) => {
        Module {
            name: $name,
            go_mod: include_str!(concat!("../../go/", $name, "/go.mod")),
            go_sum: include_str!(concat!("../../go/", $name, "/go.sum")),
            sources: &[$(($source, include_str!(concat!("../../go/", $name, "/", $source)))),+],
            linker: $linker,
            c: None,
        }
    };
}

static ETCD: Module = module!("etcd", "-s -w");
static KWOK: Module = module!("kwok", "-s -w -X sigs.k8s.io/kwok/pkg/consts.Version=v0.8.0");
static COREDNS: Module = module!("coredns", "-s -w", "main.go");
static KUBERAY: Module = module!("kuberay", "-s -w");
static SPARK_OPERATOR: Module = module!("spark-operator", "-s -w");
static OPERATORS: Module = module!("operators", "-s -w", "tools.go", "training/main.go", "mpi/main.go");
static KARPENTER: Module = module!("karpenter", "-s -w");
static KUEUE: Module = module!("kueue", "-s -w");
static VOLCANO: Module = module!("volcano", "-s -w");
/// NVML functions are resolved when they are called, from whichever library is loaded then.
static DEVICE_PLUGIN: Module = Module {
    c: Some("-Wl,--unresolved-symbols=ignore-in-object-files -Wl,-z,lazy"),
    ..module!("device-plugin", "-s -w")
};
static KUBERNETES: Module = module!(
    "kubernetes",
    "-s -w -X k8s.io/component-base/version.gitVersion=v1.34.3 -X k8s.io/component-base/version.gitMajor=1 \
     -X k8s.io/component-base/version.gitMinor=34 -X k8s.io/client-go/pkg/version.gitVersion=v1.34.3"
);

impl Module {
    /// Returns the arguments of `go build` before `-o`.
    pub(super) fn flags(&self) -> Vec<&'static str> {
        // The linker would drop debug information anyway. Optimisation slows a build, and pays only in the programs
        // that every request passes through, in those that benchmarks time, and in the standard library, which all
        // programs then share.
        let compiler: &[&str] = match self.name {
            "etcd" | "kubernetes" | "kueue" => &["-gcflags=all=-dwarf=0"],
            "kwok" | "karpenter" => &["-gcflags=all=-dwarf=0 -l", "-gcflags=std=-dwarf=0"],
            _ => &["-gcflags=all=-dwarf=0 -N -l", "-gcflags=std=-dwarf=0"],
        };
        [&["-mod=readonly", "-trimpath", "-buildvcs=false"], compiler, &["-ldflags", self.linker]].concat()
    }

    /// Returns the environment variables for the build.
    pub(super) fn environment(&self) -> Vec<(&'static str, &'static str)> {
        // Go's compiler and linker need more memory than the limit that tests set for their programs.
        let mut variables = vec![("GOGC", "400"), ("GOMEMLIMIT", "3GiB")];
        match self.c {
            Some(linker) => variables.extend([("CGO_ENABLED", "1"), ("CGO_LDFLAGS", linker)]),
            None => variables.push(("CGO_ENABLED", "0")),
        }
        variables
    }

    /// Returns the name of its folder in the cache. It changes with the versions and flags, so that
    /// an outdated program is never started.
    pub(super) fn key(&self) -> String {
        let mut hash = Context::new(&SHA256);
        // A source file that only refers to packages doesn't affect the programs.
        let programs = self.sources.iter().filter(|(path, _)| path.ends_with("main.go")).map(|(_, text)| *text);
        let parts = [self.go_mod, self.go_sum, std::env::consts::ARCH].into_iter().chain(self.flags()).chain(programs);
        let parts = parts.chain(self.c);
        for part in parts {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part.as_bytes());
        }
        let digest = hash.finish();
        let hex: String = digest.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        format!("{}-{hex}", self.name)
    }

    /// Returns the oldest suitable version of Go from its `go.mod`.
    pub(super) fn oldest_go(&self) -> &'static str {
        self.go_mod.lines().find_map(|line| line.strip_prefix("go ")).unwrap_or("1.24")
    }

    /// Returns that version as numbers, for comparisons.
    pub(super) fn oldest_go_parts(&self) -> Vec<u32> {
        self.oldest_go().split('.').map(|part| part.parse().unwrap_or(0)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tool_is_declared_and_pinned() {
        for tool in Tool::ALL {
            let module = tool.module();
            let package = tool.package();
            let declares = |(path, text): &(&str, &str)| {
                format!("./{path}") == format!("{package}/main.go") || text.contains(&format!("_ \"{package}\""))
            };
            assert!(module.sources.iter().any(declares), "{tool:?}");
            let (path, version) = tool.origin();
            assert!(!version.is_empty(), "{tool:?} is in no direct module");
            assert!(module.go_sum.contains(&format!("{path} {version} h1:")), "{tool:?}: {path} has no checksum");
        }
    }

    #[test]
    fn versions_of_go_are_compared_as_numbers() {
        let old = Module { go_mod: "module x\n\ngo 1.9.12\n", ..module!("etcd", "") };
        assert!(old.oldest_go_parts() < ETCD.oldest_go_parts());
        assert_eq!(
            Tool::ALL.map(|tool| tool.module().oldest_go_parts()).iter().max(),
            Some(&KARPENTER.oldest_go_parts())
        );
    }

    #[test]
    fn stamped_version_matches_built_version() {
        let kubernetes = &KUBERNETES;
        assert!(kubernetes.go_mod.contains("require k8s.io/kubernetes v1.34.3"));
        assert!(kubernetes.linker.contains("gitVersion=v1.34.3"));
        assert!(KWOK.go_mod.contains("require sigs.k8s.io/kwok v0.8.0"));
    }

    #[test]
    fn the_key_changes_with_checksums_and_flags() {
        let changed = Module { go_sum: "other", ..module!("etcd", "-s -w") };
        let flagged = module!("etcd", "-s");
        assert_eq!(ETCD.key(), module!("etcd", "-s -w").key());
        assert_ne!(ETCD.key(), changed.key());
        assert_ne!(ETCD.key(), flagged.key());
        let other = Module { sources: &[("main.go", "package main")], ..module!("coredns", "-s -w", "main.go") };
        assert_ne!(COREDNS.key(), other.key(), "a program of ours is part of what is built");
    }
}
