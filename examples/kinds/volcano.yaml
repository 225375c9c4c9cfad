# Volcano's Job as a kind of Tidewater. See docs/tasks/add-kinds.md.
apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: jobs.batch.volcano.sh}
spec:
  apiVersion: batch.volcano.sh/v1alpha1
  kind: Job
  plural: jobs
  shortNames: [vcjob, vj]
  operator: Volcano
  maxNameLength: 45  # Its hosts are named NAME-TASK-INDEX.
  namesHosts: true
  nameLabels: [volcano.sh/job-name]
  groups:
    - each: /spec/tasks/*
      template: template
      nameField: name
      count: {field: replicas, default: 0}
      startsLater: [{field: dependsOn}]
  ttl: /spec/ttlSecondsAfterFinished
  priorityClasses: [/spec/priorityClassName]
  fields:
    # Tidewater has placed the whole gang. Volcano's scheduler would queue it a second time.
    - {field: /spec/schedulerName, set: default-scheduler}
    - field: /spec/queue
      warn: "it does not choose Tidewater's queue, but must exist in the cluster: set the label tidewater.dev/pool instead"
    - field: /spec/networkTopology
      reject: "only Volcano's scheduler knows its topology: leave it out"
    - field: /spec/volumes/*/volumeClaim
      reject: "Volcano deletes this claim with each attempt: create a claim in the cluster, and write volumeClaimName"
  status:
    succeeded: [{field: /status/state/phase, oneOf: [Completed]}]
    failed: [{field: /status/state/phase, oneOf: [Failed, Aborted, Terminated]}]
    waiting: [{field: /status/state/phase, oneOf: [Pending]}]
    message: /status/state/message
  columns:
    - {name: State}
    - {name: Running, field: /status/running, number: true}
