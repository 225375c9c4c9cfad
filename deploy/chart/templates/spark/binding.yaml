{{- range .Values.spark.namespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: tidewater-spark-driver
  namespace: {{ quote . }}
  labels:
    {{- include "tidewater.labels" (list $ "spark") | nindent 4 }}
  annotations:
    {{- include "tidewater.keep" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: tidewater-spark-driver
subjects:
  - kind: ServiceAccount
    name: {{ $.Values.spark.serviceAccount | quote }}
{{- end }}
