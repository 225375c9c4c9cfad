# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: agent
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: agent
  podMetricsEndpoints:
    - port: probes
      path: /metrics
      interval: 15s
      # By default, the job's name would depend on the namespace.
      relabelings:
        - {action: replace, targetLabel: job, replacement: tidewater-agent}
