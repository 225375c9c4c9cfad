{{- if and .Values.coordinator.enabled .Values.monitoring.monitors.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: coordinator
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "coordinator" .Values.monitoring.monitors.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      tidewater.dev/serves: api
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ .Values.monitoring.monitors.interval }}
{{- end }}
