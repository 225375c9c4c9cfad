{{- if and .Values.node.enabled (not .Values.node.existingConfigMap) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: node
  namespace: {{ .Values.node.namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "node") | nindent 4 }}
data:
  {{- include "tidewater.node.settings" . | nindent 2 }}
{{- end }}
