apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: trainjobs.trainer.kubeflow.org}
spec:
  apiVersion: trainer.kubeflow.org/v1alpha1
  kind: TrainJob
  plural: trainjobs
  operator: Kubeflow Trainer
  # Its pods are those of a JobSet, which the hook builds from the runtime.
  hook: trainJob
  maxNameLength: 45  # Its pods are named NAME-node-0-INDEX-SUFFIX.
  namesHosts: true
  nameLabels: [jobset.sigs.k8s.io/jobset-name]
  children:
    - {apiVersion: jobset.x-k8s.io/v1alpha2, kind: JobSet, plural: jobsets}
    - {apiVersion: batch/v1, kind: Job, plural: jobs}
  suspend: /spec/suspend
  fields:
    - field: /spec/managedBy
      oneOf: [kueue.x-k8s.io/multikueue]
      remove: true
      warn: "no other controller gets the job, because Tidewater chooses its cluster: leave it out"
    - field: /spec/podTemplateOverrides
      reject: "Kubeflow Trainer 2.2 has replaced it: write spec.runtimePatches"
    - field: /spec/podSpecOverrides
      reject: "Kubeflow Trainer 2.2 has replaced it: write spec.runtimePatches"
    - field: /spec/activeDeadlineSeconds
      warn: "it begins again with each attempt: set spec.timeLimit of a Workload to limit them all"
  status:
    succeeded: [{condition: Complete}]
    failed: [{condition: Failed}]
    waiting: [{condition: Suspended}]
  columns: [{name: State}]
