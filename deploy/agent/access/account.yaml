# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: agent
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
# Only the agent's own pods need the token, and they mount it explicitly.
automountServiceAccountToken: false
