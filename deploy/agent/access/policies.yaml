# Generated from deploy/chart by deploy/generate. Do not edit.
# What the agent must not do, although rights can't exclude it: run jobs in the namespaces of a
# control plane, whose keys and service accounts a job there could use, and change the objects of
# others. The API server enforces it, so it holds even for someone with the agent's token. The names
# of the agent's service account and of Tidewater's namespaces are part of the expressions: a
# kustomization that changes them has to patch these too.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tidewater-agent-namespaces
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: ["", batch, networking.k8s.io, ray.io, resource.k8s.io, sparkoperator.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources:
          - configmaps
          - jobs
          - networkpolicies
          - pods
          - rayjobs
          - resourceclaimtemplates
          - secrets
          - services
          - sparkapplications
        scope: Namespaced
      - apiGroups: [apps, jobset.x-k8s.io, kubeflow.org, leaderworkerset.x-k8s.io, ray.io, resource.nvidia.com, trainer.kubeflow.org]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources:
          - computedomains
          - deployments
          - jobsets
          - leaderworkersets
          - mpijobs
          - pytorchjobs
          - rayclusters
          - rayservices
          - statefulsets
          - trainingruntimes
          - trainjobs
        scope: Namespaced
  matchConditions:
    - name: is-the-agent
      expression: request.userInfo.username == 'system:serviceaccount:tidewater:agent'
    # The records of attempts.
    - name: is-no-record
      expression: request.namespace != 'tidewater' || request.resource.resource != 'configmaps'
  validations:
    - expression: >-
        !request.namespace.startsWith('kube-') && !(request.namespace in ['tidewater', 'tidewater-nodes'])
      messageExpression: "'namespace ' + request.namespace + ' belongs to a control plane, so no jobs may run there'"
      reason: Forbidden
---
# Without this, the agent could replace the pods of any Deployment with its own.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tidewater-agent-objects
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [apps, jobset.x-k8s.io, kubeflow.org, leaderworkerset.x-k8s.io, ray.io, resource.nvidia.com, trainer.kubeflow.org]
        apiVersions: ["*"]
        operations: [CREATE, DELETE, UPDATE]
        resources:
          - computedomains
          - deployments
          - jobsets
          - leaderworkersets
          - mpijobs
          - pytorchjobs
          - rayclusters
          - rayservices
          - statefulsets
          - trainingruntimes
          - trainjobs
        scope: Namespaced
  matchConditions:
    - name: is-the-agent
      expression: request.userInfo.username == 'system:serviceaccount:tidewater:agent'
  validations:
    - expression: >-
        [object, oldObject].all(one, one == null || one.metadata.?labels[?'tidewater.dev/attempt'].hasValue())
      message: the agent may only create, change and delete the objects of its attempts
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tidewater-agent-secrets
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE, DELETE, UPDATE]
        resources: [secrets]
  matchConditions:
    - name: is-the-agent
      expression: request.userInfo.username == 'system:serviceaccount:tidewater:agent'
  variables:
    # A new Secret has no old object, and a deleted one no new object.
    - name: objects
      expression: "[object, oldObject].filter(secret, secret != null)"
  validations:
    # A Secret of another type could be filled by Kubernetes, for example with the token of a service
    # account.
    - expression: >-
        variables.objects.all(secret, secret.type == 'Opaque' && has(secret.metadata.labels) &&
        'tidewater.dev/attempt' in secret.metadata.labels)
      message: the agent may only create, replace and delete the Secrets of its attempts
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tidewater-agent-gates
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [pods]
  matchConditions:
    - name: is-the-agent
      expression: request.userInfo.username == 'system:serviceaccount:tidewater:agent'
  validations:
    # Only a pod of a job that has not been scheduled has this gate, and the agent could create any such pod.
    - expression: >-
        oldObject.metadata.?labels[?'tidewater.dev/attempt'].hasValue() &&
        oldObject.spec.?schedulingGates.orValue([]).exists(gate, gate.name == 'tidewater.dev/capacity') &&
        object.metadata.?labels == oldObject.metadata.?labels
      message: the agent may only change pods that wait at its scheduling gate
      reason: Forbidden
    # That leaves annotations and the node affinity, which the API server itself only lets anybody narrow.
    - expression: >-
        object.spec.?schedulingGates.orValue([]).map(gate, gate.name) ==
        oldObject.spec.?schedulingGates.orValue([]).map(gate, gate.name).filter(name, name != 'tidewater.dev/capacity') &&
        object.spec.containers.map(c, c.image) == oldObject.spec.containers.map(c, c.image) &&
        object.spec.?initContainers.orValue([]).map(c, c.image) ==
        oldObject.spec.?initContainers.orValue([]).map(c, c.image) &&
        object.spec.?tolerations == oldObject.spec.?tolerations &&
        object.spec.?nodeSelector == oldObject.spec.?nodeSelector &&
        object.spec.?activeDeadlineSeconds == oldObject.spec.?activeDeadlineSeconds &&
        object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences &&
        object.metadata.?finalizers == oldObject.metadata.?finalizers
      message: the agent may only give a pod its node and remove its own scheduling gate
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tidewater-agent-namespaces
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  policyName: tidewater-agent-namespaces
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tidewater-agent-objects
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  policyName: tidewater-agent-objects
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tidewater-agent-secrets
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  policyName: tidewater-agent-secrets
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tidewater-agent-gates
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  policyName: tidewater-agent-gates
  validationActions: [Deny]
