{{- $route := .Values.coordinator.api.route }}
{{- if and .Values.coordinator.enabled $route.enabled }}
apiVersion: route.openshift.io/v1
kind: Route
metadata:
  name: tidewater
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "coordinator") | nindent 4 }}
  {{- include "tidewater.annotations" $route.annotations }}
spec:
  host: {{ quote $route.host }}
  to:
    kind: Service
    name: tidewater
  port:
    targetPort: http
  tls:
    termination: passthrough
    insecureEdgeTerminationPolicy: Redirect
{{- end }}
