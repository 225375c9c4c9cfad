apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: rayjobs.ray.io}
spec:
  apiVersion: ray.io/v1
  kind: RayJob
  plural: rayjobs
  operator: KubeRay
  hook: rayJob
  maxNameLength: 47
  namesHosts: true
  groups:
    - {template: /spec/submitterPodTemplate, name: submitter}
    - {template: /spec/rayClusterSpec/headGroupSpec/template, name: head}
    - {each: /spec/rayClusterSpec/workerGroupSpecs/*, template: template, nameField: groupName}
  children:
    - {apiVersion: ray.io/v1, kind: RayCluster, plural: rayclusters}
    - {apiVersion: batch/v1, kind: Job, plural: jobs}
  suspend: /spec/suspend
  priorityClasses: [/metadata/labels/ray.io~1priority-class-name]
  schedulers: [/metadata/labels/ray.io~1scheduler-name]
  fields:
    - {field: /spec/managedBy, remove: true}
    # These would delete the job before its end is recorded.
    - {field: /spec/ttlSecondsAfterFinished, remove: true}
    - {field: /spec/deletionStrategy, remove: true}
    - {field: /spec/shutdownAfterJobFinishes, set: true}
    # Each retry is a new attempt.
    - {field: /spec/backoffLimit, set: 0}
    - {field: /spec/rayClusterSpec/suspend, remove: true}
    - {field: /spec/rayClusterSpec/managedBy, remove: true}
    - {field: /spec/rayClusterSpec/autoscalerOptions, remove: true}
    - {field: /spec/rayClusterSpec/enableInTreeAutoscaling, set: false}
    # These would replace Tidewater's own labels of the pods.
    - {field: /spec/rayClusterSpec/headGroupSpec/labels/tidewater.dev~1*, remove: true}
    - {field: /spec/rayClusterSpec/workerGroupSpecs/*/labels/tidewater.dev~1*, remove: true}
  columns:
    - {name: Job Status, field: /status/jobStatus}
    - {name: Deployment Status, field: /status/jobDeploymentStatus}
    - {name: Message, field: /status/message, wide: true}
