{{- if and .Values.node.enabled .Values.node.createNamespace }}
# A separate namespace, since the rest needs fewer rights: the kubelet's socket on the node is
# accessible only to root.
apiVersion: v1
kind: Namespace
metadata:
  name: {{ .Values.node.namespace | quote }}
  labels:
    pod-security.kubernetes.io/enforce: privileged
    pod-security.kubernetes.io/enforce-version: latest
    {{- if .Values.openshift }}
    security.openshift.io/scc.podSecurityLabelSync: "false"
    {{- end }}
    {{- with .Values.commonLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    {{- include "tidewater.keep" . | nindent 4 }}
{{- end }}
