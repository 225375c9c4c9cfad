{{/* The numbers of the coordinators, separated by spaces. */}}
{{- define "tidewater.replicas" }}
{{- seq (int .Values.coordinator.replicas) }}
{{- end }}

{{/* The addresses at which the agent reaches the coordinators, separated by spaces. */}}
{{- define "tidewater.coordinators" }}
{{- $own := list }}
{{- range include "tidewater.replicas" . | splitList " " }}
{{- $own = printf "coordinator-%s.coordinators:7600" . | append $own }}
{{- end }}
{{- .Values.agent.coordinators | default $own | join " " }}
{{- end }}

{{/* The text of fleet.toml. toToml would write `gpus = 8.0`, because Helm reads all numbers as floats. */}}
{{- define "tidewater.fleet" }}
{{- with .Values.agent }}
{{- if .fleet }}
{{- .fleet }}
{{- else -}}
[[cluster]]
name = {{ toJson .cluster }}
region = {{ toJson .region }}
{{- with .frameworks }}
frameworks = {{ toJson . }}
{{- end }}
{{- range $model, $price := .prices }}
{{- if not (kindIs "invalid" $price) }}
prices.{{ toJson $model }} = {{ float64 $price | toJson }}
{{- end }}
{{- end }}
{{- range .gpuModels }}

[[gpu-model]]
model = {{ toJson .model }}
{{- range $key, $value := .labels }}
labels.{{ toJson $key }} = {{ toJson $value }}
{{- end }}
{{- with .gpus }}
gpus = {{ int . }}
{{- end }}
{{- end }}
{{ end }}
{{- end }}
{{- end }}

{{/* What the agent reads only at startup. It reloads prices, and ignores other clusters. */}}
{{- define "tidewater.agent.settings" }}
{{- if not .Values.agent.existingConfigMap }}
{{- $fleet := include "tidewater.fleet" . | fromToml }}
{{- range kindIs "slice" $fleet.cluster | ternary $fleet.cluster list }}
{{- if eq (toString .name) $.Values.agent.cluster }}
{{- list (omit . "prices") (get $fleet "gpu-model") (include "tidewater.coordinators" $) | toJson }}
{{- with $fleet.topology }}{{ toJson . }}{{ end }}
{{- with $fleet.autoscaling }}{{ toJson . }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The text of access.yaml, if values replace the one in the Secret. */}}
{{- define "tidewater.coordinator.settings" }}
{{- with .Values.coordinator.signIn }}
{{- if or .issuers .admins }}
{{- $tls := dict "certificate" "/access/tls.crt" "key" "/access/tls.key" "clientCA" "/access/ca.pem" }}
{{- /* admin.kubeconfig has this group. */}}
{{- $admins := dict "kind" "Group" "name" "tidewater:admins" | append .admins | uniq }}
{{- dict "tls" $tls "admins" $admins "issuers" .issuers | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* The data of the node role's ConfigMap. */}}
{{- define "tidewater.node.settings" }}
{{- if not .Values.node.existingConfigMap }}
{{- dict "cluster" .Values.agent.cluster "ca.pem" .Values.node.ca | toYaml }}
{{- end }}
{{- end }}

{{- /* Half of a size, in Mi. The kubelet evicts an agent that fills its volume, which also holds cached code. */}}
{{- define "tidewater.agent.maxLogs" }}
{{- $mebibytes := dict "M" 0.95 "Mi" 1 "G" 953 "Gi" 1024 "T" 953674 "Ti" 1048576 }}
{{- max 1 (mulf (regexFind "^[0-9.]+" .) (get $mebibytes (regexFind "[A-Za-z]+$" .)) 0.5 | floor) }}Mi
{{- end }}
