{{- $values := .Values.monitoring.rules }}
{{- $unknown := $values.disabled }}
{{- $groups := list }}
{{- range $group := (.Files.Get "files/alerts.yaml" | fromYaml).groups }}
  {{- $rules := list }}
  {{- range .rules }}
    {{- $unknown = without $unknown .alert }}
    {{- /* In a cluster with only an agent, the alert on missing coordinators would always fire. */}}
    {{- $elsewhere := and $.Values.agent.enabled (not $.Values.coordinator.enabled) (ne $group.name "tidewater-agents") }}
    {{- if not (or $elsewhere (has .alert $values.disabled)) }}
      {{- $rules = append $rules . }}
    {{- end }}
  {{- end }}
  {{- if $rules }}
    {{- $groups = set $group "rules" $rules | append $groups }}
  {{- end }}
{{- end }}
{{- with $unknown }}
  {{- fail (printf "monitoring.rules.disabled: there is no alert %q; files/alerts.yaml has their names" (first .)) }}
{{- end }}
{{- if $values.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: tidewater
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "monitoring" $values.labels) | nindent 4 }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
