apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: rayclusters.ray.io}
spec:
  apiVersion: ray.io/v1
  kind: RayCluster
  plural: rayclusters
  operator: KubeRay
  hook: rayCluster
  maxNameLength: 53
  namesHosts: true
  nameLabels: [ray.io/cluster]
  serving:
    # The NetworkPolicy follows from these.
    immutable:
      - /spec/headGroupSpec/serviceType
      - /spec/headGroupSpec/headService
  suspend: /spec/suspend
  serviceTypes: [/spec/headGroupSpec/serviceType, /spec/headGroupSpec/headService/spec/type]
  groups:
    - {template: /spec/headGroupSpec/template, name: head}
    - each: /spec/workerGroupSpecs/*
      template: template
      nameField: groupName
      count:
        product:
          - min: [{max: [{field: replicas, default: 0}, {field: minReplicas}]}, {field: maxReplicas}]
          - {field: numOfHosts, default: 1}
  priorityClasses: [/metadata/labels/ray.io~1priority-class-name]
  schedulers: [/metadata/labels/ray.io~1scheduler-name]
  fields:
    - field: /spec/managedBy
      oneOf: [kueue.x-k8s.io/multikueue]
      remove: true
      warn: "no other controller gets it, because Tidewater chooses its cluster: leave it out"
    - field: /spec/enableInTreeAutoscaling
      remove: true
      warn: "Ray's autoscaler would bypass the quota, so each group keeps its replicas: change them with kubectl"
    - {field: /spec/autoscalerOptions, remove: true}
    - {field: /spec/workerGroupSpecs/*/idleTimeoutSeconds, remove: true}
    - field: /spec/workerGroupSpecs/*/suspend
      reject: "only KubeRay itself may suspend a group: set its replicas and minReplicas to 0"
    # KubeRay would wait for a clean-up Job whose pod, a copy of the head, never passes the gate.
    - field: /spec/gcsFaultToleranceOptions
      reject: "fault tolerance through Redis is not supported: leave it out"
    - field: /metadata/annotations/ray.io~1ft-enabled
      when: [{field: /metadata/annotations/ray.io~1ft-enabled, oneOf: ["false", "False"], not: true}]
      reject: "fault tolerance through Redis is not supported: leave it out"
    - field: /spec/headGroupSpec/enableIngress
      warn: "other namespaces can't reach the dashboard, so an Ingress can't either: use `tidewater dashboard`"
    - field: /spec/headGroupSpec/labels/tidewater.dev~1*
      reject: "it would replace Tidewater's own label of the pods: leave it out"
    - field: /spec/workerGroupSpecs/*/labels/tidewater.dev~1*
      reject: "it would replace Tidewater's own label of the pods: leave it out"
    - field: /spec/headGroupSpec/headService/spec/externalIPs
      reject: "a Service with externalIPs could take over the traffic of others: leave them out"
  status:
    ready: [{condition: HeadPodReady}]
  columns:
    - {name: State}
    - {name: Desired Workers, field: /status/desiredWorkerReplicas, number: true}
    - {name: Available Workers, field: /status/availableWorkerReplicas, number: true}
