{{- if .Values.agent.enabled }}
# A job with a service account could escape `tidewater-pods`: the pods of its Deployment are created by
# Kubernetes' controller, and have whatever labels it likes. So what the accounts of jobs create must have a
# label by which that policy knows it. They are `spark`, those in the namespace's annotation
# tidewater.dev/service-accounts, and `default` if the namespace has the label tidewater.dev/pods.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tidewater-job-accounts
  labels:
    {{- include "tidewater.labels" (list . "agent") | nindent 4 }}
  annotations:
    {{- include "tidewater.keep" . | nindent 4 }}
spec:
  # With all defaults spelled out. Otherwise a new release that takes up this policy and its binding
  # would seem to change them, and conflict with their earlier field manager.
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - apiGroups: ["", apps, batch]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [cronjobs, daemonsets, deployments, jobs, pods, replicasets, replicationcontrollers, statefulsets]
        scope: "*"
  matchConditions:
    - name: is-an-account-of-the-namespace
      expression: request.userInfo.username.startsWith('system:serviceaccount:' + request.namespace + ':')
  variables:
    - name: account
      expression: request.userInfo.username.split(':')[3]
    - name: isOfJobs
      expression: >-
        variables.account == '{{ .Values.spark.serviceAccount }}' ||
        (variables.account == 'default' && namespaceObject.metadata.?labels[?'tidewater.dev/pods'].hasValue()) ||
        variables.account in
        namespaceObject.metadata.?annotations[?'tidewater.dev/service-accounts'].orValue('').split(',')
    - name: pod
      expression: >-
        request.resource.resource == 'pods' ? dyn(object) :
        request.resource.resource == 'cronjobs' ? dyn(object).spec.jobTemplate.spec.template : dyn(object).spec.template
    - name: oldPod
      expression: >-
        request.resource.resource == 'pods' ? dyn(oldObject) :
        request.resource.resource == 'cronjobs' ? dyn(oldObject).spec.jobTemplate.spec.template :
        dyn(oldObject).spec.template
    # `tidewater-pods` knows the pods that `spark` creates itself without a label.
    - name: needsLabel
      expression: >-
        variables.isOfJobs && (request.resource.resource == 'pods' ?
        request.operation == 'CREATE' && variables.account != '{{ .Values.spark.serviceAccount }}' :
        request.operation == 'CREATE' || variables.pod != variables.oldPod)
  validations:
    # Another image would run with the privileges of somebody else's pod.
    - expression: >-
        !variables.isOfJobs || request.resource.resource != 'pods' || request.operation == 'CREATE' ||
        ['containers', 'initContainers'].all(list, !(list in variables.pod.spec) ||
        variables.pod.spec[list].map(c, c.image) == variables.oldPod.spec[list].map(c, c.image))
      messageExpression: >-
        "jobs may use service account " + variables.account + ", so it may not change the images of pods"
      reason: Forbidden
    - expression: >-
        !variables.needsLabel || (has(variables.pod.metadata) && has(variables.pod.metadata.labels) &&
        ['tidewater.dev/attempt', 'tidewater.dev/of-job'].exists(label, label in variables.pod.metadata.labels))
      messageExpression: >-
        "jobs may use service account " + variables.account + ", so its pods and pod templates need the label
        tidewater.dev/of-job, which puts them under the policy for jobs"
      reason: Forbidden
    {{- if .Values.agent.jobs.injectedContainers }}
    - expression: >-
        !variables.needsLabel || !has(variables.pod.metadata) || !has(variables.pod.metadata.annotations) ||
        !('tidewater.dev/own-containers' in variables.pod.metadata.annotations)
      message: only Tidewater's agent may set the annotation tidewater.dev/own-containers
      reason: Forbidden
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tidewater-job-accounts
  labels:
    {{- include "tidewater.labels" (list . "agent") | nindent 4 }}
  annotations:
    {{- include "tidewater.keep" . | nindent 4 }}
spec:
  policyName: tidewater-job-accounts
  validationActions: [Deny]
  matchResources:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector:
      matchExpressions:
        - {key: tidewater.dev/pods, operator: NotIn, values: [privileged]}
{{- end }}
