{{- if and .Values.agent.enabled .Values.monitoring.monitors.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: agent
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "agent" .Values.monitoring.monitors.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: agent
  podMetricsEndpoints:
    - port: probes
      path: /metrics
      interval: {{ .Values.monitoring.monitors.interval }}
      # By default, the job's name would depend on the namespace.
      relabelings:
        - {action: replace, targetLabel: job, replacement: tidewater-agent}
{{- end }}
