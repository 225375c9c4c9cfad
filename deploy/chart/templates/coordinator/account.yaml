{{- if and .Values.coordinator.enabled .Values.coordinator.cloudIdentity.provider }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: coordinator
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "coordinator") | nindent 4 }}
  {{- include "tidewater.annotations" .Values.coordinator.cloudIdentity.annotations }}
# It has no rights in Kubernetes. The cloud's webhook mounts a token of its own.
automountServiceAccountToken: false
{{- end }}
