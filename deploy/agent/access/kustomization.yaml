# The agent's rights in its cluster. It uses all of them, which a test verifies. For an agent
# outside the cluster, with a kubeconfig of this service account, this folder is sufficient.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tidewater
resources:
  - account.yaml
  - cluster.yaml
  - entry.yaml
  - job-accounts.yaml
  - namespace.yaml
  - pods.yaml
  - policies.yaml
