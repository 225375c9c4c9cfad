# Google Kubernetes Engine. Its default storage class works, and its load balancers carry UDP on public
# addresses. For private ones, add to coordinator.outside.annotations:
#   networking.gke.io/load-balancer-type: Internal
node:
  # Leave the node role off on Autopilot, which allows neither host paths nor privileged pods.
  flavor: gke
