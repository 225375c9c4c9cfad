# For clusters with the Prometheus operator. Others reject the monitors.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tidewater
resources:
  - servicemonitor.yaml
  - podmonitor.yaml
  - network.yaml
