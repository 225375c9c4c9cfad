# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidewater-agent
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
rules:
  # Capacity: the resources of nodes, and what pods use of them.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  # The same for devices that are allocated by claims. Kubernetes itself creates and deletes the
  # claim of a pod, from the attempt's template.
  - apiGroups: [resource.k8s.io]
    resources: [resourceslices, resourceclaims, deviceclasses, devicetaintrules]
    verbs: [list, watch]
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaimtemplates]
    verbs: [create, delete, get, list, watch]
  # The other inputs of the scheduler's filters: where volumes can be used, what runtime classes add
  # to pods, and the labels by which pod affinity selects namespaces.
  - apiGroups: [""]
    resources: [persistentvolumeclaims, persistentvolumes, namespaces]
    verbs: [list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses, csidrivers, csinodes, csistoragecapacities]
    verbs: [list, watch]
  - apiGroups: [node.k8s.io]
    resources: [runtimeclasses]
    verbs: [list, watch]
  # Attempts in all namespaces. The agent creates pods only as dry runs, for bare Pods, and for
  # Spark drivers without a Spark operator. Controllers create all others. `patch` gives a gated pod
  # its node and removes the gate, and a policy forbids anything else.
  - apiGroups: [""]
    resources: [pods]
    verbs: [create, deletecollection, get, list, patch, watch]
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
  # Users' commands, forwarded ports and dashboards. The policy tidewater-agent-entry confines the first two
  # to namespaces of jobs. For a WebSocket, API servers before 1.35 require only `get`, later ones both.
  - apiGroups: [""]
    resources: [pods/attach, pods/exec, pods/portforward]
    verbs: [create, get]
  - apiGroups: [""]
    resources: [services, configmaps]
    verbs: [create, delete, get, list]
  # Keeps other pods out of Ray clusters and Spark applications.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [create, delete, get, list]
  # Workload tokens (spec.tokens), and those of Ray clusters. Each is in a Secret that is created, replaced and deleted with
  # its attempt, only by name: `get`, `list`, `watch` and `patch` would give access to other
  # Secrets.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create, delete, update]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [create, delete, get, list, watch]
  - apiGroups: [ray.io]
    resources: [rayjobs]
    verbs: [create, delete, get, list, watch]
  - apiGroups: [sparkoperator.k8s.io]
    resources: [sparkapplications]
    verbs: [create, delete, get, list, watch]
  # The other kinds that finish. A policy confines these and the next rights to the objects of attempts.
  - apiGroups: [kubeflow.org]
    resources: [mpijobs, pytorchjobs]
    verbs: [create, delete, get, list, watch]
  - apiGroups: [jobset.x-k8s.io]
    resources: [jobsets]
    verbs: [create, delete, get, list, watch]
  - apiGroups: [trainer.kubeflow.org]
    resources: [trainjobs]
    verbs: [create, delete, get, list, watch]
  - apiGroups: [trainer.kubeflow.org]
    resources: [trainingruntimes]
    verbs: [create, delete, get, list]
  # A job may bring a ComputeDomain, with which its GPUs share memory across nodes.
  - apiGroups: [resource.nvidia.com]
    resources: [computedomains]
    verbs: [create, delete, get, list]
  # The kinds that serve. `update` scales them and rolls out changes, and resizes elastic Ray jobs.
  - apiGroups: [apps]
    resources: [deployments, statefulsets]
    verbs: [create, delete, get, list, update, watch]
  - apiGroups: [leaderworkerset.x-k8s.io]
    resources: [leaderworkersets]
    verbs: [create, delete, get, list, update, watch]
  - apiGroups: [ray.io]
    resources: [rayclusters, rayservices]
    verbs: [create, delete, get, list, update, watch]
  # Proves that a pod belongs to a Deployment.
  - apiGroups: [apps]
    resources: [replicasets]
    verbs: [get]
  # Checks which kinds the agent may create, and whether Spark drivers may create their executors.
  - apiGroups: [authorization.k8s.io]
    resources: [selfsubjectrulesreviews, subjectaccessreviews]
    verbs: [create]
  # The reason why a Job has no pods or a pod does not start, why nodes don't come, and Karpenter's interruptions.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  # Proves that Karpenter has terminated the machine of a deleted node.
  - apiGroups: [karpenter.sh]
    resources: [nodeclaims]
    verbs: [list, watch]
  # The reason why a Spark driver gets no more executors.
  - apiGroups: [""]
    resources: [resourcequotas]
    verbs: [list]
  # The default requests of a namespace take precedence over Tidewater's.
  - apiGroups: [""]
    resources: [limitranges]
    verbs: [list]
  # Checks whether the priority class of a manifest could evict other jobs.
  - apiGroups: [scheduling.k8s.io]
    resources: [priorityclasses]
    verbs: [list]
  # Identifies a node by the token of its pod.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  # Checks that the policies for jobs are installed.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
    verbs: [get]
  # Creates missing namespaces of workloads. With --keep-namespaces `create` can be removed.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [create, get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: tidewater-agent
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tidewater-agent
subjects:
  - kind: ServiceAccount
    name: agent
    namespace: "tidewater"
