{{- /* Apart from the Service `tidewater`, whose metrics port has no sign-in. */}}
{{- $balancer := .Values.coordinator.api.loadBalancer }}
{{- if and .Values.coordinator.enabled $balancer.enabled }}
apiVersion: v1
kind: Service
metadata:
  name: tidewater-outside
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "coordinator") | nindent 4 }}
  {{- include "tidewater.annotations" $balancer.annotations }}
spec:
  {{- include "tidewater.ipFamilies" . }}
  type: LoadBalancer
  {{- include "tidewater.loadBalancer" $balancer }}
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
  ports:
    - name: https
      port: {{ $balancer.port }}
      targetPort: http
{{- end }}
