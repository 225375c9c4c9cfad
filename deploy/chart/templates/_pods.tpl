{{- define "tidewater.image" }}
{{- .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- with .Values.image.digest }}@{{ . }}{{ end }}
{{- end }}

{{/* A pod's metadata. Takes (list ROOT ROLE_NAME). The checksum restarts pods when what they read at startup changes. */}}
{{- define "tidewater.podMetadata" }}
{{- $root := first . }}
{{- $role := index $root.Values (last .) }}
{{- $annotations := deepCopy $role.podAnnotations }}
{{- with include (printf "tidewater.%s.settings" (last .)) $root }}
{{- $_ := set $annotations "checksum/settings" (sha256sum .) }}
{{- end }}
{{- if eq ($role.flavor | default "") "nri" }}
{{- $_ := set $annotations "nvidia.cdi.k8s.io/container.node" "management.nvidia.com/gpu=all" }}
{{- end }}
{{- $labels := deepCopy $role.podLabels }}
{{- if eq (dig "cloudIdentity" "provider" "" $role) "azure" }}
{{- $_ := set $labels "azure.workload.identity/use" "true" }}
{{- end -}}
labels:
  {{- include "tidewater.labels" (append . $labels) | nindent 2 }}
{{- with $annotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The optional fields of a pod's spec. Takes (list ROOT ROLE_VALUES). */}}
{{- define "tidewater.podSettings" }}
      {{- with (first .).Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- range $field, $value := pick (last .) "nodeSelector" "priorityClassName" "tolerations" }}
      {{- if $value }}
      {{- dict $field $value | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
{{- end }}

{{/* OpenShift assigns IDs from the namespace's range, and rejects any others. */}}
{{- define "tidewater.unprivileged" -}}
securityContext:
  runAsNonRoot: true
  {{- if not .Values.openshift }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- end }}

{{/* Spreads replicas over nodes and zones. Takes (list ROOT ROLE_NAME). */}}
{{- define "tidewater.spread" }}
{{- $name := last . }}
{{- $role := index (first .).Values $name -}}
affinity:
  {{- with $role.affinity }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: tidewater
              app.kubernetes.io/component: {{ $name }}
  {{- end }}
{{- if ne $role.zoneSpread "none" }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    {{- if eq $role.zoneSpread "required" }}
    whenUnsatisfiable: DoNotSchedule
    # Otherwise all disks could start in the only zone, and their pods get stuck once there is another.
    minDomains: {{ min $role.replicas 3 }}
    nodeTaintsPolicy: Honor
    {{- else }}
    whenUnsatisfiable: ScheduleAnyway
    {{- end }}
    labelSelector:
      matchLabels:
        app.kubernetes.io/name: tidewater
        app.kubernetes.io/component: {{ $name }}
{{- end }}
{{- end }}

{{/* A variable, unless extraEnv has it: server-side apply rejects duplicates. Takes (list ROLE_VALUES NAME VALUE). */}}
{{- define "tidewater.env" }}
{{- $overridden := list }}
{{- range (first .).extraEnv }}
{{- $overridden = append $overridden .name }}
{{- end }}
{{- if not (has (index . 1) $overridden) }}
            - name: {{ index . 1 }}
              value: {{ last . | quote }}
{{- end }}
{{- end }}

{{/* An argument with arbitrary text, in which the kubelet must not expand $(NAME). Takes (list FLAG TEXT). */}}
{{- define "tidewater.flag" }}
{{- printf "--%s=%s" (first .) (last .) | replace "$" "$$" | quote }}
{{- end }}

{{/* The namespace label with which AWS keeps a coordinator unready until its load balancer has registered it, if any. */}}
{{- define "tidewater.readinessGateLabel" }}
{{- with .Values.coordinator }}
{{- $target := get (.outside.annotations | default dict) "service.beta.kubernetes.io/aws-load-balancer-nlb-target-type" }}
{{- if and .enabled .outside.enabled (eq $target "ip") }}
{{- eq (.outside.loadBalancerClass | default "") "eks.amazonaws.com/nlb" | ternary "eks.amazonaws.com" "elbv2.k8s.aws" }}/pod-readiness-gate-inject
{{- end }}
{{- end }}
{{- end }}

{{/* Selects GPU nodes. The pod keeps NVML open, so it leaves a node while the driver or MIG is changed there. */}}
{{- define "tidewater.node.affinity" }}
{{- $affinity := deepCopy .Values.node.affinity | default (.Files.Get "files/gpu-nodes.yaml" | fromYaml) }}
{{- $paused := list "paused-for-driver-upgrade" "paused-for-mig-change" "false" }}
{{- $operator := dict "key" "nvidia.com/gpu.deploy.client" "operator" "NotIn" "values" $paused }}
{{- $manual := dict "key" "tidewater.dev/node-role" "operator" "NotIn" "values" (list "off") }}
{{- range dig "nodeAffinity" "requiredDuringSchedulingIgnoredDuringExecution" "nodeSelectorTerms" list $affinity }}
{{- $_ := set . "matchExpressions" (concat (.matchExpressions | default list) (list $operator $manual) | uniq) }}
{{- end }}
{{- toYaml $affinity }}
{{- end }}
