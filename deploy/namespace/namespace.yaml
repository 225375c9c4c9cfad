# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: v1
kind: Namespace
metadata:
  name: "tidewater"
  labels:
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/enforce-version: latest
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
