{{/* An object's labels. Takes (list ROOT COMPONENT [MORE_LABELS]). Selectors are immutable, so they use only the first two. */}}
{{- define "tidewater.labels" -}}
app.kubernetes.io/name: tidewater
app.kubernetes.io/component: {{ index . 1 }}
{{- with merge dict (slice . 2 | first | default dict) (first .).Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The field `annotations` of an object, unless the given map is empty. */}}
{{- define "tidewater.annotations" }}
  {{- with . }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{/* Annotations that keep Helm, Argo CD and Flux from deleting an object on which data or running jobs depend. */}}
{{- define "tidewater.keep" -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: Delete=false,Prune=false
kustomize.toolkit.fluxcd.io/prune: disabled
{{- end }}

{{/* Fields of every Service's spec. */}}
{{- define "tidewater.ipFamilies" }}
  {{- with .Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- with .Values.ipFamilies }}
  ipFamilies: {{ toJson . }}
  {{- end }}
{{- end }}

{{/* Fields of a load balancer's spec. Takes its values. */}}
{{- define "tidewater.loadBalancer" }}
  {{- with .loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with .loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
{{- end }}

{{/* An egress rule of a NetworkPolicy. */}}
{{- define "tidewater.dnsRule" -}}
# DNS.
- ports:
    {{- range .Values.networkPolicy.dnsPorts }}
    - port: {{ . }}
      protocol: UDP
    - port: {{ . }}
      protocol: TCP
    {{- end }}
{{- end }}

{{/* Not empty if the API can be reached from outside the cluster. */}}
{{- define "tidewater.apiIsExposed" }}
{{- with .Values.coordinator.api }}
{{- if or .loadBalancer.enabled .ingress.enabled .route.enabled }}true{{ end }}
{{- end }}
{{- end }}

{{/* Not empty if load balancers check the coordinators' pods directly. */}}
{{- define "tidewater.hasHealthChecks" }}
{{- with .Values.coordinator.outside }}
{{- if and .enabled (eq .type "LoadBalancer") .healthCheckRanges }}true{{ end }}
{{- end }}
{{- end }}

{{/* Not empty if the metrics port names pools. */}}
{{- define "tidewater.hasPoolMetrics" }}
{{- if kindIs "bool" .Values.monitoring.poolMetrics }}
{{- if .Values.monitoring.poolMetrics }}true{{ end }}
{{- else if and .Values.monitoring.monitors.enabled .Values.networkPolicy.enabled (not (include "tidewater.hasHealthChecks" .)) }}true{{ end }}
{{- end }}

{{/* The rule of an admission policy for these operations on the built-in kinds that need no code of their own. */}}
{{- define "tidewater.definedKinds" -}}
- apiGroups: [apps, jobset.x-k8s.io, kubeflow.org, leaderworkerset.x-k8s.io, ray.io, resource.nvidia.com, trainer.kubeflow.org]
  apiVersions: ["*"]
  operations: {{ . }}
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
{{- end }}
