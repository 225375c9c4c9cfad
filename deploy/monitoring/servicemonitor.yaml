# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: coordinator
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
spec:
  selector:
    matchLabels:
      tidewater.dev/serves: api
  endpoints:
    - port: metrics
      path: /metrics
      interval: 15s
