{{- $values := .Values.monitoring.dashboards }}
{{- if $values.enabled }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: tidewater-dashboard-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $values.namespace | default $.Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list $ "monitoring" $values.labels) | nindent 4 }}
  {{- include "tidewater.annotations" $values.annotations }}
data:
  {{- /* Grafana's sidecar writes the dashboards of all applications to one folder. */}}
  tidewater-{{ base $path }}: |
    {{- $.Files.Get $path | trim | nindent 4 }}
{{- end }}
{{- end }}
