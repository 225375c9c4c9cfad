# Generated from deploy/chart by deploy/generate. Do not edit.
# Only Prometheus' pods may read metrics. Their port gives no access to the API.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: coordinator-metrics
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
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
          podSelector:
            matchLabels:
              app.kubernetes.io/name: prometheus
      ports:
        - port: probes
---
# Only Prometheus' pods may read metrics. Their port gives no access to the API.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: agent-metrics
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
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
          podSelector:
            matchLabels:
              app.kubernetes.io/name: prometheus
      ports:
        - port: probes
