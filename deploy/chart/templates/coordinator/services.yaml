{{- if .Values.coordinator.enabled }}
# DNS names of the replicas. They exist before the replicas are ready, because these must connect to
# each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: coordinators
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "coordinator") | nindent 4 }}
spec:
  {{- include "tidewater.ipFamilies" . }}
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
  ports:
    - name: quic
      port: 7600
      targetPort: quic
      protocol: UDP
---
# The API and the web pages. network.yaml limits who can connect.
apiVersion: v1
kind: Service
metadata:
  name: tidewater
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "coordinator") | nindent 4 }}
    tidewater.dev/serves: api
  {{- include "tidewater.annotations" .Values.coordinator.api.serviceAnnotations }}
spec:
  {{- include "tidewater.ipFamilies" . }}
  selector:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
  ports:
    - name: http
      port: 7700
      targetPort: http
    - name: metrics
      port: 7701
      targetPort: probes
{{- end }}
