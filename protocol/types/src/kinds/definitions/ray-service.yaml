apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: rayservices.ray.io}
spec:
  apiVersion: ray.io/v1
  kind: RayService
  plural: rayservices
  operator: KubeRay
  hook: rayCluster
  maxNameLength: 47
  namesHosts: true
  serving:
    # The NetworkPolicy follows from these.
    immutable:
      - /spec/rayClusterConfig/headGroupSpec/serviceType
      - /spec/rayClusterConfig/headGroupSpec/headService
      - /spec/serveService
  suspend: /spec/rayClusterConfig/suspend
  children:
    - {apiVersion: ray.io/v1, kind: RayCluster, plural: rayclusters}
  serviceTypes:
    - /spec/rayClusterConfig/headGroupSpec/serviceType
    - /spec/rayClusterConfig/headGroupSpec/headService/spec/type
    - /spec/serveService/spec/type
  groups:
    - {template: /spec/rayClusterConfig/headGroupSpec/template, name: head}
    - each: /spec/rayClusterConfig/workerGroupSpecs/*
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
    - field: /spec/rayClusterConfig/enableInTreeAutoscaling
      remove: true
      warn: "Ray's autoscaler would bypass the quota, so each group keeps its replicas: change them with kubectl"
    - {field: /spec/rayClusterConfig/autoscalerOptions, remove: true}
    - {field: /spec/rayClusterConfig/workerGroupSpecs/*/idleTimeoutSeconds, remove: true}
    - field: /spec/rayClusterConfig/workerGroupSpecs/*/suspend
      reject: "only KubeRay itself may suspend a group: set its replicas and minReplicas to 0"
    # KubeRay would wait for a clean-up Job whose pod, a copy of the head, never passes the gate.
    - field: /spec/rayClusterConfig/gcsFaultToleranceOptions
      reject: "fault tolerance through Redis is not supported: leave it out"
    - field: /metadata/annotations/ray.io~1ft-enabled
      when: [{field: /metadata/annotations/ray.io~1ft-enabled, oneOf: ["false", "False"], not: true}]
      reject: "fault tolerance through Redis is not supported: leave it out"
    - field: /spec/rayClusterConfig/headGroupSpec/enableIngress
      warn: "other namespaces can't reach the dashboard, so an Ingress can't either: use `tidewater dashboard`"
    - field: /spec/upgradeStrategy/clusterUpgradeOptions
      remove: true
    - field: /spec/upgradeStrategy/type
      oneOf: [NewClusterWithIncrementalUpgrade]
      set: NewCluster
      warn: "it needs Ray's autoscaler, so an upgrade starts a whole second cluster instead: write NewCluster"
    - field: /spec/rayClusterConfig/headGroupSpec/labels/tidewater.dev~1*
      reject: "it would replace Tidewater's own label of the pods: leave it out"
    - field: /spec/rayClusterConfig/workerGroupSpecs/*/labels/tidewater.dev~1*
      reject: "it would replace Tidewater's own label of the pods: leave it out"
    - field: /spec/rayClusterConfig/headGroupSpec/headService/spec/externalIPs
      reject: "a Service with externalIPs could take over the traffic of others: leave them out"
    - field: /spec/serveService/spec/externalIPs
      reject: "a Service with externalIPs could take over the traffic of others: leave them out"
  status:
    ready: [{condition: Ready}]
  columns:
    - {name: State}
    - {name: Service Status, field: /status/serviceStatus}
    - {name: Serve Endpoints, field: /status/numServeEndpoints, number: true}
