# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "spark"
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: spark
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
