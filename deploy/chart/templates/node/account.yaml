{{- if .Values.node.enabled }}
# This account has no rights. The tokens of its pods only authenticate them to the agent.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: node
  namespace: {{ .Values.node.namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "node") | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
