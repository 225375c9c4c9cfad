{{- if and .Values.coordinator.enabled (include "tidewater.coordinator.settings" .) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: coordinator
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "coordinator") | nindent 4 }}
data:
  access.yaml: |
    {{- include "tidewater.coordinator.settings" . | nindent 4 }}
{{- end }}
