{{- if and .Values.networkPolicy.enabled (or .Values.monitoring.monitors.enabled .Values.monitoring.allowFrom) }}
{{- range $role := list "coordinator" "agent" }}
{{- if (index $.Values $role).enabled }}
---
# Only Prometheus' pods may read metrics. Their port gives no access to the API.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $role }}-metrics
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list $ $role) | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: {{ $role }}
  policyTypes:
    - Ingress
  ingress:
    - from:
        {{- with $.Values.monitoring.allowFrom }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
          podSelector:
            matchLabels:
              app.kubernetes.io/name: prometheus
        {{- end }}
      ports:
        - port: probes
{{- end }}
{{- end }}
{{- end }}
