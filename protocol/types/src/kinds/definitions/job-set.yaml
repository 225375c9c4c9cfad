apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: jobsets.jobset.x-k8s.io}
spec:
  apiVersion: jobset.x-k8s.io/v1alpha2
  kind: JobSet
  plural: jobsets
  operator: the JobSet controller
  maxNameLength: 51  # Its pods are named NAME-GROUP-JOB-INDEX-SUFFIX.
  namesHosts: true
  nameLabels: [jobset.sigs.k8s.io/jobset-name]
  groups:
    - each: /spec/replicatedJobs/*
      template: template/spec/template
      nameField: name
      count:
        product:
          - {field: replicas, default: 1}
          - min: [{field: template/spec/parallelism, default: 1}, {field: template/spec/completions}]
      startsLater:
        - {field: dependsOn}
        - {field: /spec/startupPolicy/startupPolicyOrder, oneOf: [InOrder]}
  children:
    - {apiVersion: batch/v1, kind: Job, plural: jobs}
  suspend: /spec/suspend
  ttl: /spec/ttlSecondsAfterFinished
  constrainsPods:
    - {field: /metadata/annotations/alpha.jobset.sigs.k8s.io~1exclusive-topology}
    - {field: /spec/replicatedJobs/*/template/metadata/annotations/alpha.jobset.sigs.k8s.io~1exclusive-topology}
  fields:
    - field: /spec/managedBy
      remove: true
      warn: "no other controller gets the job, because Tidewater chooses its cluster: leave it out"
    # Its webhook refuses a JobSet whose claim exists and has been bound.
    - field: /spec/volumeClaimPolicies
      reject: "a retry could not use these claims again: create the claim in the cluster, and add it to the pods' volumes"
    - field: /spec/failurePolicy/rules/*/action
      oneOf: [RestartJobSetAndIgnoreMaxRestarts, RestartJobAndIgnoreMaxRestarts]
      warn: "a job that keeps failing this way holds its GPUs for ever: set spec.timeLimit of a Workload"
    - field: /spec/replicatedJobs/*/template/spec/activeDeadlineSeconds
      warn: "it begins again with each attempt: set spec.timeLimit of a Workload to limit them all"
    - field: /spec/replicatedJobs/*/template/spec/managedBy
      remove: true
      warn: "no other controller gets the job, because Tidewater chooses its cluster: leave it out"
  status:
    succeeded: [{condition: Completed}, {field: /status/terminalState, oneOf: [Completed]}]
    failed: [{condition: Failed}, {field: /status/terminalState, oneOf: [Failed]}]
    waiting: [{condition: Suspended}]
  columns:
    - {name: State}
    - {name: Restarts, field: /status/restarts, number: true}
