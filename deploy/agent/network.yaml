# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: agent
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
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
              kubernetes.io/metadata.name: "tidewater-nodes"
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
        - port: 7600
          protocol: UDP
    # The API server. Some network plugins check the port of its service, others its own port. Add
    # yours if it is another one.
    - ports:
        - port: 443
          protocol: TCP
        - port: 6443
          protocol: TCP
    # DNS.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
