{{- if .Values.agent.enabled }}
# What the pods of jobs may request. By default that is what the Pod Security Standard `baseline`
# allows, and the service accounts `default` and `spark`. The API server enforces it, also for the
# pods that Spark's drivers create themselves. A platform team allows more for a single namespace:
#
# | on the namespace | allows |
# |---|---|
# | label tidewater.dev/pods=gpu-training | to lock memory (IPC_LOCK), for training over InfiniBand |
# | label tidewater.dev/pods=privileged | everything |
# | annotation tidewater.dev/host-paths=/mnt/nvme,/data | these folders of the node |
# | annotation tidewater.dev/service-accounts=reader,writer | these service accounts |
#
# A kustomization that sets --spark-service-account has to patch that name in both expressions, and
# in job-accounts.yaml. Both policies outlive a Helm release, as the jobs that they confine do.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tidewater-pods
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
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: "*"
  matchConditions:
    - name: belongs-to-a-job
      expression: >-
        object.metadata.?labels[?'tidewater.dev/attempt'].hasValue() ||
        object.metadata.?labels[?'tidewater.dev/of-job'].hasValue() ||
        request.userInfo.username == 'system:serviceaccount:' + request.namespace + ':{{ .Values.spark.serviceAccount }}'
  variables:
    - name: profile
      expression: namespaceObject.metadata.?labels[?'tidewater.dev/pods'].orValue('baseline')
    - name: hostPaths
      expression: namespaceObject.metadata.?annotations[?'tidewater.dev/host-paths'].orValue('').split(',')
    - name: accounts
      expression: >-
        ['default', '{{ .Values.spark.serviceAccount }}'] +
        namespaceObject.metadata.?annotations[?'tidewater.dev/service-accounts'].orValue('').split(',')
    - name: containers
      expression: object.spec.containers + object.spec.?initContainers.orValue([])
    - name: capabilities
      expression: >-
        ['AUDIT_WRITE', 'CHOWN', 'DAC_OVERRIDE', 'FOWNER', 'FSETID', 'KILL', 'MKNOD', 'NET_BIND_SERVICE', 'SETFCAP',
        'SETGID', 'SETPCAP', 'SETUID', 'SYS_CHROOT'] + (variables.profile == 'gpu-training' ? ['IPC_LOCK'] : [])
    {{- with .Values.agent.jobs.injectedContainers }}
    # The agent lists a template's containers, so all others were injected. That list proves nothing for
    # the pods that jobs or Spark create.
    - name: isListed
      expression: >-
        object.metadata.?annotations[?'tidewater.dev/own-containers'].hasValue() &&
        !object.metadata.?labels[?'spark-role'].hasValue() &&
        !request.userInfo.username.startsWith('system:serviceaccount:' + request.namespace + ':')
    # Meshes let a pod choose the image of its injected containers, so the repository is checked too.
    # Istio's annotation with overrides could replace their command or mounts. Linkerd always sets one command.
    - name: injected
      expression: >-
        variables.containers.filter(c, variables.isListed &&
        (!has(c.command) || c.command == ['/usr/lib/linkerd/linkerd2-proxy-init']) &&
        !('proxy.istio.io/overrides' in object.metadata.annotations) &&
        !(c.name in object.metadata.annotations['tidewater.dev/own-containers'].split(',')) && (
        {{- range $name, $repository := . }}
        (c.name == '{{ $name }}' && c.image.matches('^{{ $repository | replace "." "[.]" }}(:[^/]+|@[^/]+)?$')) ||
        {{- end }}
        false)).map(c, c.name)
    {{- end }}
    - name: withForbiddenCapabilities
      expression: >-
        variables.containers.filter(c, !c.?securityContext.?capabilities.?add.orValue([]).all(added,
        added in variables.capabilities
        {{- if .Values.agent.jobs.injectedContainers }} || (c.name in variables.injected && added in ['NET_ADMIN', 'NET_RAW'])
        {{- end }}))
  validations:
    - expression: >-
        !object.spec.?hostNetwork.orValue(false) && !object.spec.?hostPID.orValue(false) &&
        !object.spec.?hostIPC.orValue(false)
      messageExpression: >-
        "jobs in namespace " + request.namespace + " may not use the node's network, processes or IPC
        (hostNetwork, hostPID, hostIPC), unless it has the label tidewater.dev/pods=privileged"
      reason: Forbidden
    - expression: variables.containers.all(c, !c.?securityContext.?privileged.orValue(false))
      messageExpression: >-
        "containers of jobs in namespace " + request.namespace + " may not be privileged, unless it has the label
        tidewater.dev/pods=privileged"
      reason: Forbidden
    - expression: size(variables.withForbiddenCapabilities) == 0
      messageExpression: >-
        "jobs in namespace " + request.namespace + " may not add these capabilities, as container " +
        variables.withForbiddenCapabilities[0].name + " does, with the image " +
        variables.withForbiddenCapabilities[0].image + ". A service mesh needs its CNI plugin, or the chart's value
        agent.jobs.injectedContainers. The label tidewater.dev/pods=gpu-training on the namespace allows IPC_LOCK, and
        tidewater.dev/pods=privileged all"
      reason: Forbidden
    - expression: >-
        object.spec.?volumes.orValue([]).all(v, !has(v.hostPath) || (!v.hostPath.path.contains('..') &&
        variables.hostPaths.exists(p, p != '' && (v.hostPath.path == p || v.hostPath.path.startsWith(p + '/')))))
      messageExpression: >-
        "jobs in namespace " + request.namespace + " may not use folders of the node (hostPath), except those in its
        annotation tidewater.dev/host-paths"
      reason: Forbidden
    - expression: variables.containers.all(c, c.?ports.orValue([]).all(p, p.?hostPort.orValue(0) == 0))
      messageExpression: >-
        "jobs in namespace " + request.namespace + " may not use ports of the node (hostPort), unless it has the label
        tidewater.dev/pods=privileged"
      reason: Forbidden
    # Network policies admit KubeRay by this label.
    - expression: object.metadata.?labels[?'app.kubernetes.io/component'].orValue('') != 'kuberay-operator'
      message: pods of jobs may not have the label app.kubernetes.io/component=kuberay-operator
      reason: Forbidden
    - expression: object.spec.?serviceAccountName.orValue('default') in variables.accounts
      messageExpression: >-
        "jobs in namespace " + request.namespace + " may not use service account " +
        object.spec.?serviceAccountName.orValue('') + ", unless the namespace's annotation
        tidewater.dev/service-accounts names it"
      reason: Forbidden
    # The rest of `baseline`: nothing may switch off what separates containers from their node.
    - expression: >-
        object.spec.?securityContext.?seccompProfile.?type.orValue('') != 'Unconfined' &&
        object.spec.?securityContext.?appArmorProfile.?type.orValue('') != 'Unconfined' &&
        !object.spec.?securityContext.?windowsOptions.?hostProcess.orValue(false) &&
        object.spec.?securityContext.?seLinuxOptions.?type.orValue('') in ['', 'container_t', 'container_init_t',
        'container_kvm_t', 'container_engine_t'] &&
        object.spec.?securityContext.?sysctls.orValue([]).all(s, s.name in ['kernel.shm_rmid_forced',
        'net.ipv4.ip_local_port_range', 'net.ipv4.ip_unprivileged_port_start', 'net.ipv4.tcp_syncookies',
        'net.ipv4.ping_group_range', 'net.ipv4.ip_local_reserved_ports', 'net.ipv4.tcp_keepalive_time',
        'net.ipv4.tcp_fin_timeout', 'net.ipv4.tcp_keepalive_intvl', 'net.ipv4.tcp_keepalive_probes']) &&
        variables.containers.all(c,
        c.?securityContext.?seccompProfile.?type.orValue('') != 'Unconfined' &&
        c.?securityContext.?appArmorProfile.?type.orValue('') != 'Unconfined' &&
        !c.?securityContext.?windowsOptions.?hostProcess.orValue(false) &&
        c.?securityContext.?procMount.orValue('Default') == 'Default' &&
        c.?securityContext.?seLinuxOptions.?type.orValue('') in ['', 'container_t', 'container_init_t',
        'container_kvm_t', 'container_engine_t'])
      messageExpression: >-
        "jobs in namespace " + request.namespace + " may not change seccomp, AppArmor, SELinux, /proc or sysctls beyond the
        Pod Security Standard baseline, unless it has the label tidewater.dev/pods=privileged"
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tidewater-pods
  labels:
    {{- include "tidewater.labels" (list . "agent") | nindent 4 }}
  annotations:
    {{- include "tidewater.keep" . | nindent 4 }}
spec:
  policyName: tidewater-pods
  validationActions: [Deny]
  matchResources:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector:
      matchExpressions:
        - {key: tidewater.dev/pods, operator: NotIn, values: [privileged]}
{{- end }}
