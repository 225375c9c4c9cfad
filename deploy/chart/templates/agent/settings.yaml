{{- if and .Values.agent.enabled (not .Values.agent.existingConfigMap) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: agent
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "agent") | nindent 4 }}
data:
  cluster: {{ .Values.agent.cluster | quote }}
  {{- range $index, $address := include "tidewater.coordinators" . | splitList " " }}
  coordinator-{{ add1 $index }}: {{ quote $address }}
  {{- end }}
  {{- dict "fleet.toml" (include "tidewater.fleet" .) | toYaml | nindent 2 }}
{{- end }}
