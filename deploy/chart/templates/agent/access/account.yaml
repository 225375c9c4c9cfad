{{- if .Values.agent.enabled }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: agent
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "agent") | nindent 4 }}
# Only the agent's own pods need the token, and they mount it explicitly.
automountServiceAccountToken: false
{{- end }}
