apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: jobs.batch}
spec:
  apiVersion: batch/v1
  kind: Job
  plural: jobs
  operator: Kubernetes
  hook: job
  nameLabels: [job-name, batch.kubernetes.io/job-name]
  groups:
    - template: /spec/template
      count: {min: [{field: /spec/parallelism, default: 1}, {field: /spec/completions}]}
  suspend: /spec/suspend
  ttl: /spec/ttlSecondsAfterFinished
  fields:
    - {field: /spec/managedBy, remove: true}
  columns:
    - {name: Status}
    - {name: Active, field: /status/active, number: true}
    - {name: Succeeded, field: /status/succeeded, number: true}
