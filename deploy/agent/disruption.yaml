# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: agent
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: agent
