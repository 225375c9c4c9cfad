apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: statefulsets.apps}
spec:
  apiVersion: apps/v1
  kind: StatefulSet
  plural: statefulsets
  shortNames: [sts]
  operator: Kubernetes
  maxNameLength: 52  # Its pods have a label with its name and the hash of their revision.
  namesHosts: true
  serving:
    replicas: /spec/replicas
    immutable: [/spec/selector, /spec/serviceName, /spec/volumeClaimTemplates, /spec/podManagementPolicy]
  groups:
    - {template: /spec/template, selector: /spec/selector, name: replicas, count: {field: /spec/replicas, default: 1}}
  createsVolumes: [{field: /spec/volumeClaimTemplates}]
  fields:
    - {field: /spec/replicas, default: 1}
    - {field: /spec/updateStrategy, default: {type: RollingUpdate, rollingUpdate: {partition: 0}}}
    - field: /spec/persistentVolumeClaimRetentionPolicy/whenDeleted
      oneOf: [Delete]
      set: Retain
      warn: "the claims are kept, or a preemption would delete their data: write Retain, and delete them in the cluster"
  columns:
    - {name: State}
    - {name: Desired, field: /spec/replicas, number: true}
    - {name: Ready, field: /status/readyReplicas, number: true}
