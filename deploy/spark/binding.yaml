# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: tidewater-spark-driver
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: spark
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: tidewater-spark-driver
subjects:
  - kind: ServiceAccount
    name: "spark"
