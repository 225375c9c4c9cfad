{{- if .Values.agent.enabled }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: agent
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "agent") | nindent 4 }}
rules:
  # Records of attempts. A ConfigMap has those of several attempts, and is updated when they start
  # and end.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [update]
  # Leader election among the agent's replicas.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: agent
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "agent") | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: agent
subjects:
  - kind: ServiceAccount
    name: agent
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
