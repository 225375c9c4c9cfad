{{- /* Rules that span several values, or whose errors need a remedy. values.schema.json has the others. */}}
{{- $coordinator := .Values.coordinator }}
{{- $agent := .Values.agent }}
{{- $node := .Values.node }}

{{- if not (or $coordinator.enabled $agent.enabled $node.enabled .Values.spark.namespaces .Values.monitoring.rules.enabled .Values.monitoring.dashboards.enabled) }}
  {{- fail "nothing is enabled: set coordinator.enabled or agent.enabled, and pass your values file to every upgrade" }}
{{- end }}
{{- if or (eq .Release.Namespace "default") (hasPrefix "kube-" .Release.Namespace) }}
  {{- fail (printf "Tidewater's keys need a namespace of their own, not %q: add --namespace tidewater" .Release.Namespace) }}
{{- end }}
{{- if contains "PRIVATE KEY-----" (toJson .Values) }}
  {{- fail "the values contain a private key, which Helm would store in the cluster: node.ca takes ca.pem, not ca.key" }}
{{- end }}
{{- if and (eq (len .Values.ipFamilies) 2) (not (hasSuffix "DualStack" .Values.ipFamilyPolicy)) }}
  {{- fail "ipFamilies has two entries: set ipFamilyPolicy to PreferDualStack or RequireDualStack" }}
{{- end }}
{{- range $labels := list .Values.commonLabels $coordinator.podLabels $agent.podLabels $node.podLabels .Values.monitoring.monitors.labels .Values.monitoring.rules.labels .Values.monitoring.dashboards.labels }}
  {{- range $key, $_ := pick $labels "app.kubernetes.io/name" "app.kubernetes.io/component" }}
    {{- fail (printf "the label %s can't be changed, because selectors use it: remove it from the values" $key) }}
  {{- end }}
{{- end }}

{{- if $coordinator.enabled }}
  {{- $replicas := int $coordinator.replicas }}
  {{- if not (has (len $coordinator.outside.perReplica) (list 0 $replicas)) }}
    {{- fail "coordinator.outside.perReplica: give one entry for each replica, or none" }}
  {{- end }}
  {{- if and $agent.enabled (not (has (len $agent.coordinators) (list 0 $replicas))) }}
    {{- fail "agent.coordinators: give one address for each of coordinator.replicas, or none" }}
  {{- end }}
  {{- if and $coordinator.storage.provisioner (not $coordinator.storage.className) }}
    {{- fail "coordinator.storage.provisioner creates a class: name it in className, or set both to \"\"" }}
  {{- end }}
  {{- if and (or (include "tidewater.apiIsExposed" .) (include "tidewater.coordinator.settings" .)) (not $coordinator.signIn.required) }}
    {{- fail "set coordinator.signIn.required: issuers, admins, and an ingress, route or load balancer for the API need it" }}
  {{- end }}
  {{- range $name, $way := pick $coordinator.api "ingress" "route" }}
    {{- if and $way.enabled (not $way.host) }}
      {{- fail (printf "coordinator.api.%s.host: set it to the name in the API's certificate" $name) }}
    {{- end }}
  {{- end }}
  {{- range $coordinator.extraArgs }}
    {{- if regexMatch "^--(id|peer)(=|$)" . }}
      {{- fail (printf "coordinator.extraArgs: remove %q; coordinator.replicas determines the replicas" .) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if $agent.enabled }}
  {{- $described := or $agent.region $agent.prices $agent.frameworks $agent.gpuModels }}
  {{- if ne (list $described $agent.fleet $agent.existingConfigMap | compact | len) 1 }}
    {{- fail "set exactly one of agent.region (with prices, frameworks and gpuModels), agent.fleet and agent.existingConfigMap" }}
  {{- end }}
  {{- if and $described (not $agent.region) }}
    {{- fail "agent.region: set it to the cluster's region, such as eu-west" }}
  {{- end }}
  {{- if $agent.existingConfigMap }}
    {{- if $agent.coordinators }}
      {{- fail "agent.coordinators: remove it, because the addresses come from agent.existingConfigMap" }}
    {{- end }}
  {{- else }}
    {{- if not $agent.cluster }}
      {{- fail "agent.cluster: set it to the cluster's name, as in its certificate" }}
    {{- end }}
    {{- if not (or (has (len $agent.coordinators) (list 1 3)) $coordinator.enabled (and $agent.coordinatorUrl (not $agent.coordinators))) }}
      {{- fail "agent.coordinators: list HOST:PORT of each of the 1 or 3 coordinators, or set agent.coordinatorUrl" }}
    {{- end }}
    {{- $fleet := include "tidewater.fleet" . | fromToml }}
    {{- with $fleet.Error }}
      {{- fail (printf "agent.fleet: %s. It takes the file's text: --set-file agent.fleet=fleet.toml" .) }}
    {{- end }}
    {{- if not (include "tidewater.agent.settings" .) }}
      {{- fail (printf "agent.fleet has no [[cluster]] named %q: add it, or correct agent.cluster" $agent.cluster) }}
    {{- end }}
  {{- end }}
  {{- range $agent.extraArgs }}
    {{- if regexMatch "^--(own-namespace|spark-service-account)(=|$)" . }}
      {{- fail (printf "agent.extraArgs: remove %q; use the release's namespace or spark.serviceAccount, which the policies follow" .) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if $node.enabled }}
  {{- if not $agent.enabled }}
    {{- fail "node.enabled: the node role reports to the agent, so set agent.enabled too" }}
  {{- end }}
  {{- if has $node.namespace (list .Release.Namespace "default") }}
    {{- fail "node.namespace admits privileged pods: choose one of its own, such as tidewater-nodes" }}
  {{- end }}
  {{- if and $node.existingConfigMap $node.ca }}
    {{- fail "node.ca: remove it, because the certificate comes from node.existingConfigMap" }}
  {{- end }}
  {{- if not (or $node.existingConfigMap (and $agent.cluster (contains "-----BEGIN CERTIFICATE-----" $node.ca))) }}
    {{- fail "the node role needs agent.cluster and the CA's certificate: --set-file node.ca=ca/ca.pem" }}
  {{- end }}
{{- end }}

{{- range .Values.spark.namespaces }}
  {{- if or (has . (list $.Release.Namespace $node.namespace)) (hasPrefix "kube-" .) }}
    {{- fail (printf "spark.namespaces: remove %q, which belongs to a control plane" .) }}
  {{- end }}
{{- end }}
