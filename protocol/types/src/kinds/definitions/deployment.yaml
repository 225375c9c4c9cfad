apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: deployments.apps}
spec:
  apiVersion: apps/v1
  kind: Deployment
  plural: deployments
  shortNames: [deploy]
  operator: Kubernetes
  serving:
    replicas: /spec/replicas
    immutable: [/spec/selector]
  groups:
    - {template: /spec/template, selector: /spec/selector, name: replicas, count: {field: /spec/replicas, default: 1}}
  children:
    - {apiVersion: apps/v1, kind: ReplicaSet, plural: replicasets}
  fields:
    - {field: /spec/replicas, default: 1}
  status:
    ready: [{condition: Available}]
  columns:
    - {name: State}
    - {name: Desired, field: /spec/replicas, number: true}
    - {name: Ready, field: /status/readyReplicas, number: true}
    - {name: Up-to-date, field: /status/updatedReplicas, number: true}
    - {name: Available, field: /status/availableReplicas, number: true}
