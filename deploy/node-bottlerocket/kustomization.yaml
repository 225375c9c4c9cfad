# In place of ../node on Bottlerocket, which EKS Auto Mode uses too. Its runtime ignores
# NVIDIA_VISIBLE_DEVICES in containers that are not privileged.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../node
patches:
  - path: daemonset.yaml
