{{- if and .Values.coordinator.enabled .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: coordinator
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "coordinator") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: coordinator
  policyTypes:
    - Ingress
    - Egress
  ingress:
    # Replicas, and agents of other clusters. Both need a certificate of the federation's CA.
    - ports:
        - port: quic
          protocol: UDP
    # The API is limited to pods of this namespace with this label; add a policy for your
    # ingress. `kubectl port-forward` connects from within the pod.
    - from:
        - podSelector:
            matchLabels:
              tidewater.dev/api-client: "true"
      ports:
        - port: http
    {{- if or .Values.coordinator.api.allowFrom (include "tidewater.apiIsExposed" .) }}
    - ports:
        - port: 7700
      {{- with .Values.coordinator.api.allowFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- if include "tidewater.hasHealthChecks" . }}
    # Load balancers can't check a UDP port, so they ask /healthz.
    - from:
        {{- range .Values.coordinator.outside.healthCheckRanges }}
        - ipBlock:
            cidr: {{ quote . }}
        {{- end }}
      ports:
        - port: 7701
    {{- end }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: tidewater
              app.kubernetes.io/component: coordinator
      ports:
        - port: 7600
          protocol: UDP
    {{- include "tidewater.dnsRule" . | nindent 4 }}
    # The keys of issuers and API servers, and buckets.
    - ports:
        {{- range .Values.networkPolicy.httpsPorts }}
        - port: {{ . }}
          protocol: TCP
        {{- end }}
    {{- if eq .Values.coordinator.cloudIdentity.provider "aws" }}
    # The agent of EKS Pod Identity.
    - to:
        - ipBlock: {cidr: 169.254.170.23/32}
        - ipBlock: {cidr: "fd00:ec2::23/128"}
      ports:
        - port: 80
    {{- else if eq .Values.coordinator.cloudIdentity.provider "gcp" }}
    # GKE's metadata server, with and without Dataplane V2.
    - to:
        - ipBlock: {cidr: 169.254.169.254/32}
        - ipBlock: {cidr: 169.254.169.252/32}
      ports:
        - port: 80
        - port: 988
    {{- end }}
    {{- with .Values.networkPolicy.coordinatorEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
