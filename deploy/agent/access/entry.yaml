# Generated from deploy/chart by deploy/generate. Do not edit.
# The right to run commands in pods is for all namespaces. This confines it to those of jobs: the ones that the
# agent has created, and those with the label tidewater.dev/jobs=true. The agent can't change a namespace's labels.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tidewater-agent-entry
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CONNECT]
        resources: [pods/attach, pods/exec]
  matchConditions:
    - name: is-the-agent
      expression: request.userInfo.username == 'system:serviceaccount:tidewater:agent'
  variables:
    - name: isCreated
      expression: >-
        namespaceObject.metadata.?labels[?'app.kubernetes.io/managed-by'].orValue('') == "tidewater" &&
        namespaceObject.metadata.?labels[?'tidewater.dev/cluster'].hasValue()
  validations:
    - expression: >-
        !request.namespace.startsWith('kube-') && !(request.namespace in ['tidewater', 'tidewater-nodes']) &&
        namespaceObject.metadata.?labels[?'tidewater.dev/jobs'].orValue(string(variables.isCreated)) == 'true'
      messageExpression: >-
        'commands may only run in namespaces of jobs: an administrator of this cluster allows them with `kubectl label namespace ' +
        request.namespace + ' tidewater.dev/jobs=true`'
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tidewater-agent-entry
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  policyName: tidewater-agent-entry
  validationActions: [Deny]
