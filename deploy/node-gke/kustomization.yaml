# In place of ../node on GKE Standard. GKE gives its driver only to pods that request a GPU, so
# these mount it from the node, and must be privileged to open the devices.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../node
patches:
  - path: daemonset.yaml
