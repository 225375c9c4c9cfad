{{- range .Values.spark.namespaces }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $.Values.spark.serviceAccount | quote }}
  namespace: {{ quote . }}
  labels:
    {{- include "tidewater.labels" (list $ "spark") | nindent 4 }}
  annotations:
    {{- include "tidewater.keep" . | nindent 4 }}
{{- with $.Values.spark.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}
