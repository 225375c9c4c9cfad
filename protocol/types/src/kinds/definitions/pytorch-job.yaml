apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: pytorchjobs.kubeflow.org}
spec:
  apiVersion: kubeflow.org/v1
  kind: PyTorchJob
  plural: pytorchjobs
  operator: Kubeflow's training operator
  maxNameLength: 51  # Its Services are named NAME-worker-INDEX.
  namesHosts: true
  nameLabels: [training.kubeflow.org/job-name]
  groups:
    - each: /spec/pytorchReplicaSpecs/*
      template: template
      count: {field: replicas, default: 1}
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
    - field: /spec/runPolicy/backoffLimit
      default: 6
      when: [{field: /spec/pytorchReplicaSpecs/*/restartPolicy, oneOf: [Never, ExitCode], not: true}]
      warn: "failing pods would restart for ever, so the job fails after 6 restarts in total: set the limit that you want"
    # Also if only some of the pods restart.
    - {field: /spec/runPolicy/backoffLimit, default: 6}
    - field: /spec/pytorchReplicaSpecs/*/restartPolicy
      oneOf: [ExitCode]
      warn: "backoffLimit does not count these restarts, so a pod that always runs out of memory restarts for ever: write OnFailure, or set a time limit"
    - field: /spec/pytorchReplicaSpecs/*/template/spec/containers/0/name
      when: [{field: /spec/pytorchReplicaSpecs/*/template/spec/containers/*/name, oneOf: [pytorch], not: true}]
      warn: "the operator refuses a template without a container named pytorch: rename it"
    - field: /spec/elasticPolicy/metrics
      remove: true
      warn: "no autoscaler is created, and the job keeps its replicas: leave it out"
  status:
    succeeded: [{condition: Succeeded}]
    failed: [{condition: Failed}]
    waiting: [{condition: Created}]
  columns: [{name: State}]
