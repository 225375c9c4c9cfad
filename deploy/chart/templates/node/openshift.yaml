{{- if and .Values.node.enabled .Values.openshift (or .Values.node.podResourcesPath (has .Values.node.flavor (list "gke" "bottlerocket"))) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: node-scc
  namespace: {{ .Values.node.namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "node") | nindent 4 }}
# OpenShift's default policy allows neither root nor host paths.
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:openshift:scc:privileged
subjects:
  - kind: ServiceAccount
    name: node
    namespace: {{ .Values.node.namespace | quote }}
{{- end }}
