# Generated from deploy/chart by deploy/generate. Do not edit.
# A separate namespace, since the rest needs fewer rights: the kubelet's socket on the node is
# accessible only to root.
apiVersion: v1
kind: Namespace
metadata:
  name: "tidewater-nodes"
  labels:
    pod-security.kubernetes.io/enforce: privileged
    pod-security.kubernetes.io/enforce-version: latest
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
