apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: mpijobs.kubeflow.org}
spec:
  apiVersion: kubeflow.org/v2beta1
  kind: MPIJob
  plural: mpijobs
  operator: Kubeflow's MPI operator
  maxNameLength: 51  # Its hosts are named NAME-worker-INDEX.
  namesHosts: true
  nameLabels: [training.kubeflow.org/job-name]
  groups:
    - each: /spec/mpiReplicaSpecs/Launcher
      template: template
      startsLater: [{field: /spec/launcherCreationPolicy, oneOf: [WaitForWorkersReady]}]
    - each: /spec/mpiReplicaSpecs/Worker
      template: template
      count: {field: replicas, default: 0}
      defaultCommand: [/usr/sbin/sshd, -De]
  children:
    - {apiVersion: batch/v1, kind: Job, plural: jobs}
  suspend: /spec/runPolicy/suspend
  ttl: /spec/runPolicy/ttlSecondsAfterFinished
  priorityClasses: [/spec/runPolicy/schedulingPolicy/priorityClass]
  fields:
    # The agent deletes all pods once it has copied their logs.
    - {field: /spec/runPolicy/cleanPodPolicy, set: None}
    - field: /spec/runPolicy/managedBy
      remove: true
      warn: "no other controller gets the job, because Tidewater chooses its cluster: leave it out"
    - field: /spec/runPolicy/schedulingPolicy/queue
      warn: "it does not choose Tidewater's queue: set the label tidewater.dev/pool"
    - field: /spec/runPolicy/schedulingPolicy/minAvailable
      warn: "Tidewater waits until all pods fit: leave it out"
    - field: /spec/runPolicy/activeDeadlineSeconds
      warn: "it begins again with each attempt: set spec.timeLimit of a Workload to limit them all"
  status:
    succeeded: [{condition: Succeeded}]
    failed: [{condition: Failed}]
    waiting: [{condition: Created}]
  columns: [{name: State}]
