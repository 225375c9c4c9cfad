apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: leaderworkersets.leaderworkerset.x-k8s.io}
spec:
  apiVersion: leaderworkerset.x-k8s.io/v1
  kind: LeaderWorkerSet
  plural: leaderworkersets
  shortNames: [lws]
  operator: the LeaderWorkerSet controller
  maxNameLength: 47  # Each replica is a StatefulSet named NAME-INDEX.
  namesHosts: true
  nameLabels: [leaderworkerset.sigs.k8s.io/name]
  serving:
    replicas: /spec/replicas
    immutable: [/spec/leaderWorkerTemplate/volumeClaimTemplates, /spec/leaderWorkerTemplate/subGroupPolicy/subGroupSize]
  groups:
    - template: /spec/leaderWorkerTemplate/leaderTemplate
      name: leader
      when: [{field: /spec/leaderWorkerTemplate/leaderTemplate}]
      count: {field: /spec/replicas, default: 1}
    - template: /spec/leaderWorkerTemplate/workerTemplate
      name: workers
      when: [{field: /spec/leaderWorkerTemplate/leaderTemplate}]
      count:
        product:
          - {field: /spec/replicas, default: 1}
          - difference: [{field: /spec/leaderWorkerTemplate/size, default: 1}, 1]
    # Without a template of their own, the leaders have that of the workers.
    - template: /spec/leaderWorkerTemplate/workerTemplate
      name: workers
      when: [{field: /spec/leaderWorkerTemplate/leaderTemplate, not: true}]
      count:
        product: [{field: /spec/replicas, default: 1}, {field: /spec/leaderWorkerTemplate/size, default: 1}]
  children:
    - {apiVersion: apps/v1, kind: StatefulSet, plural: statefulsets}
    - {apiVersion: v1, kind: Pod, plural: pods}
  createsVolumes: [{field: /spec/leaderWorkerTemplate/volumeClaimTemplates}]
  constrainsPods:
    - {field: /metadata/annotations/leaderworkerset.sigs.k8s.io~1exclusive-topology}
    - {field: /metadata/annotations/leaderworkerset.sigs.k8s.io~1subgroup-exclusive-topology}
  fields:
    - {field: /spec/replicas, default: 1}
    - field: /spec/leaderWorkerTemplate/persistentVolumeClaimRetentionPolicy/whenDeleted
      oneOf: [Delete]
      set: Retain
      warn: "the claims are kept, or a preemption would delete their data: write Retain, and delete them in the cluster"
  status:
    ready: [{condition: Available}]
  columns:
    - {name: State}
    - {name: Desired, field: /spec/replicas, number: true}
    - {name: Ready, field: /status/readyReplicas, number: true}
    - {name: Up-to-date, field: /status/updatedReplicas, number: true}
