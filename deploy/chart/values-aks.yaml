# Azure Kubernetes Service. Its default storage class works, and its load balancers carry UDP on public
# addresses. For private ones, add to coordinator.outside.annotations:
#   service.beta.kubernetes.io/azure-load-balancer-internal: "true"
agent:
  jobs:
    # AKS's guides give GPU node pools this taint. To let all jobs use spot nodes too, add
    # kubernetes.azure.com/scalesetpriority=spot:NoSchedule.
    tolerations: ["sku=gpu:NoSchedule"]
node:
  flavor: default
