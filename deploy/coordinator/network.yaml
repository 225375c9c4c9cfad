# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: coordinator
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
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
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: tidewater
              app.kubernetes.io/component: coordinator
      ports:
        - port: 7600
          protocol: UDP
    # DNS.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    # The keys of issuers and API servers, and buckets.
    - ports:
        - port: 443
          protocol: TCP
        - port: 6443
          protocol: TCP
