{{- if and .Values.agent.enabled .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: agent
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "agent") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: agent
  policyTypes:
    - Ingress
    - Egress
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .Values.node.namespace | quote }}
          podSelector:
            matchLabels:
              app.kubernetes.io/name: tidewater
              app.kubernetes.io/component: node
      ports:
        - port: nodes
          protocol: UDP
    # Guards of workloads in any namespace. They must authenticate.
    - from:
        - namespaceSelector: {}
      ports:
        - port: guards
          protocol: TCP
  egress:
    # Coordinators at any address.
    - ports:
        {{- /* Within one cluster, a policy sees the pod's port rather than that of the address. */}}
        {{- $ports := list 7600 (int .Values.coordinator.outside.port) }}
        {{- range .Values.agent.coordinators }}
        {{- $ports = splitList ":" . | last | atoi | append $ports }}
        {{- end }}
        {{- range uniq $ports }}
        - port: {{ . }}
          protocol: UDP
        {{- end }}
    # The API server. Some network plugins check the port of its service, others its own port. Add
    # yours if it is another one.
    - ports:
        {{- range .Values.networkPolicy.httpsPorts }}
        - port: {{ . }}
          protocol: TCP
        {{- end }}
    {{- with .Values.agent.coordinatorUrl }}
    # WebSockets to the coordinators.
    - ports:
        - port: {{ regexFind ":[0-9]+$" (urlParse .).host | trimPrefix ":" | default 443 }}
          protocol: TCP
    {{- end }}
    {{- include "tidewater.dnsRule" . | nindent 4 }}
    {{- with .Values.networkPolicy.agentEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
