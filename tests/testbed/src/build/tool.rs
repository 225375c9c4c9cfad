//! The programs of the test bed.

/// A program of the test bed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tool {
    /// The API server's store.
    Etcd,
    /// `kube-apiserver`.
    ApiServer,
    /// `kube-controller-manager`.
    ControllerManager,
    /// `kube-scheduler`.
    Scheduler,
    /// `kubectl`, for manual use.
    Kubectl,
    /// The simulator of fake nodes' kubelets.
    Kwok,
    /// The `kubelet` of a real node.
    Kubelet,
    /// `kube-proxy`.
    KubeProxy,
    /// The cluster's DNS server.
    CoreDns,
    /// The operator that runs RayJobs.
    KubeRay,
    /// The operator that runs SparkApplications.
    SparkOperator,
    /// NVIDIA's device plugin, which reports GPUs to a kubelet and passes them to containers.
    DevicePlugin,
    /// The operator that runs PyTorchJobs.
    TrainingOperator,
    /// The operator that runs JobSets.
    JobSet,
    /// The operator that runs LeaderWorkerSets.
    LeaderWorkerSet,
    /// The operator that runs MPIJobs.
    MpiOperator,
    /// The operator that turns TrainJobs into JobSets.
    Trainer,
    /// Volcano's admission webhooks.
    VolcanoWebhooks,
    /// Volcano's controllers, such as those for its Jobs and queues.
    VolcanoControllers,
    /// Volcano's scheduler.
    VolcanoScheduler,
    /// Karpenter with its kwok provider, which adds fake nodes.
    Karpenter,
    /// Kueue, with which a benchmark compares Tidewater.
    Kueue,
}

impl Tool {
    /// All programs.
    pub const ALL: [Tool; 22] = [
        Tool::Etcd,
        Tool::ApiServer,
        Tool::ControllerManager,
        Tool::Scheduler,
        Tool::Kubectl,
        Tool::Kwok,
        Tool::Kubelet,
        Tool::KubeProxy,
        Tool::CoreDns,
        Tool::KubeRay,
        Tool::SparkOperator,
        Tool::DevicePlugin,
        Tool::TrainingOperator,
        Tool::JobSet,
        Tool::LeaderWorkerSet,
        Tool::MpiOperator,
        Tool::Trainer,
        Tool::VolcanoWebhooks,
        Tool::VolcanoControllers,
        Tool::VolcanoScheduler,
        Tool::Karpenter,
        Tool::Kueue,
    ];

    /// Returns the program's file name.
    pub fn name(self) -> &'static str {
        match self {
            Tool::Etcd => "etcd",
            Tool::ApiServer => "kube-apiserver",
            Tool::ControllerManager => "kube-controller-manager",
            Tool::Scheduler => "kube-scheduler",
            Tool::Kubectl => "kubectl",
            Tool::Kwok => "kwok",
            Tool::Kubelet => "kubelet",
            Tool::KubeProxy => "kube-proxy",
            Tool::CoreDns => "coredns",
            Tool::KubeRay => "kuberay-operator",
            Tool::SparkOperator => "spark-operator",
            Tool::DevicePlugin => "nvidia-device-plugin",
            Tool::TrainingOperator => "training-operator",
            Tool::JobSet => "jobset",
            Tool::LeaderWorkerSet => "lws",
            Tool::MpiOperator => "mpi-operator",
            Tool::Trainer => "trainer",
            Tool::VolcanoWebhooks => "volcano-webhooks",
            Tool::VolcanoControllers => "volcano-controllers",
            Tool::VolcanoScheduler => "volcano-scheduler",
            Tool::Karpenter => "karpenter",
            Tool::Kueue => "kueue",
        }
    }
}
