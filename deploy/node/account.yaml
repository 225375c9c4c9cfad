# Generated from deploy/chart by deploy/generate. Do not edit.
# This account has no rights. The tokens of its pods only authenticate them to the agent.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: node
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: node
automountServiceAccountToken: false
