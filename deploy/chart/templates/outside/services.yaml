{{- $outside := .Values.coordinator.outside }}
{{- if and .Values.coordinator.enabled $outside.enabled }}
{{- $balanced := eq $outside.type "LoadBalancer" }}
{{- range $index, $replica := include "tidewater.replicas" . | splitList " " }}
{{- $own := dict }}
{{- if lt $index (len $outside.perReplica) }}
{{- $own = index $outside.perReplica $index }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: coordinator-{{ $replica }}-outside
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list $ "coordinator") | nindent 4 }}
  {{- include "tidewater.annotations" (merge dict ($own.annotations | default dict) ($outside.annotations | default dict)) }}
spec:
  {{- include "tidewater.ipFamilies" $ }}
  type: {{ $outside.type }}
  {{- if $balanced }}
  {{- include "tidewater.loadBalancer" $outside }}
  {{- end }}
  {{- with pick $own "loadBalancerIP" "externalIPs" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- if or (ne $outside.type "ClusterIP") $own.externalIPs }}
  externalTrafficPolicy: {{ $outside.externalTrafficPolicy | default (ternary "Local" "Cluster" $balanced) }}
  {{- end }}
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: coordinator-{{ $replica }}
  ports:
    - name: quic
      port: {{ $outside.port }}
      targetPort: quic
      protocol: UDP
      {{- with $own.nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- end }}
{{- end }}
