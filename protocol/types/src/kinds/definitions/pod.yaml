apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: pods}
spec:
  apiVersion: v1
  kind: Pod
  plural: pods
  operator: Kubernetes
  groups:
    - {template: "", name: main}
  fields:
    - field: /spec/restartPolicy
      default: Always
      warn: by default a Pod is restarted whenever it exits, so it never finishes. Write Never or OnFailure for a job
  status:
    succeeded: [{field: /status/phase, oneOf: [Succeeded]}]
    failed: [{field: /status/phase, oneOf: [Failed]}]
    waiting: [{field: /status/phase, oneOf: [Pending]}]
    message: /status/message
