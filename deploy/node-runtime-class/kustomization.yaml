# In place of ../node, where NVIDIA's container runtime is not the default but the RuntimeClass
# `nvidia`, as the GPU operator and k3s create it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../node
patches:
  - path: daemonset.yaml
