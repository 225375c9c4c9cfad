# Generated from deploy/chart by deploy/generate. Do not edit.
# Every job of the namespace may use this account. Unlike `edit`, the role allows no controllers, no commands in
# other pods, no reading of Secrets and no tokens of other accounts.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: tidewater-spark-driver
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: spark
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
rules:
  # Executors, their configuration, and their disks on demand.
  - apiGroups: [""]
    resources: [pods, configmaps, persistentvolumeclaims]
    verbs: [create, delete, deletecollection, get, list, patch, watch]
  # A driver deletes the Services of its application when it ends.
  - apiGroups: [""]
    resources: [services]
    verbs: [delete, deletecollection, get, list]
