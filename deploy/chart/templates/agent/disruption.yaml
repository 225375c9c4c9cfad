{{- if .Values.agent.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: agent
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "agent") | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: agent
{{- end }}
