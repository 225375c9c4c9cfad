{{- range .Values.spark.namespaces }}
---
# Every job of the namespace may use this account. Unlike `edit`, the role allows no controllers, no commands in
# other pods, no reading of Secrets and no tokens of other accounts.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: tidewater-spark-driver
  namespace: {{ quote . }}
  labels:
    {{- include "tidewater.labels" (list $ "spark") | nindent 4 }}
  annotations:
    {{- include "tidewater.keep" . | nindent 4 }}
rules:
  # Executors, their configuration, and their disks on demand.
  - apiGroups: [""]
    resources: [pods, configmaps, persistentvolumeclaims]
    verbs: [create, delete, deletecollection, get, list, patch, watch]
  # A driver deletes the Services of its application when it ends.
  - apiGroups: [""]
    resources: [services]
    verbs: [delete, deletecollection, get, list]
{{- end }}
