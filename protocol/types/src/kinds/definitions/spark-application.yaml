apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: sparkapplications.sparkoperator.k8s.io}
spec:
  apiVersion: sparkoperator.k8s.io/v1beta2
  kind: SparkApplication
  plural: sparkapplications
  shortNames: [sparkapp]
  operator: the Spark operator
  hook: spark
  namesHosts: true
  groups:
    - {template: /spec/driver/template, name: driver}
    - {template: /spec/executor/template, name: executors}
  suspend: /spec/suspend
  ttl: /spec/timeToLiveSeconds
  priorityClasses:
    - /spec/batchSchedulerOptions/priorityClassName
    - /spec/driver/priorityClassName
    - /spec/executor/priorityClassName
  schedulers: [/spec/batchScheduler, /spec/driver/schedulerName, /spec/executor/schedulerName]
  fields:
    # Each retry is a new attempt.
    - {field: /spec/restartPolicy, set: {type: Never}}
    - {field: /spec/failureRetries, remove: true}
    - {field: /spec/retryInterval, remove: true}
    - {field: /spec/mode, set: cluster}
  columns:
    - {name: Status, field: /status/applicationState/state}
    - {name: Attempts, field: /status/executionAttempts, number: true}
