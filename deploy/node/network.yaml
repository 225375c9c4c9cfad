# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: node
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: node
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
              kubernetes.io/metadata.name: "tidewater"
          podSelector:
            matchLabels:
              app.kubernetes.io/name: tidewater
              app.kubernetes.io/component: agent
      ports:
        - port: 7700
          protocol: UDP
    # DNS.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
