{{- if and .Values.node.enabled .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: node
  namespace: {{ .Values.node.namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "node") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: node
  policyTypes:
    - Ingress
    - Egress
  egress:
    - to:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}
          podSelector:
            matchLabels:
              app.kubernetes.io/name: tidewater
              app.kubernetes.io/component: agent
      ports:
        - port: 7700
          protocol: UDP
    {{- include "tidewater.dnsRule" . | nindent 4 }}
{{- end }}
