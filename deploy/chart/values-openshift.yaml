# Red Hat OpenShift, with NVIDIA's GPU operator. To expose the API, use coordinator.api.route.
openshift: true
networkPolicy:
  # Policies see the port of the DNS pods, not that of their Service.
  dnsPorts: [53, 5353]
coordinator:
  outside:
    annotations:
      # On AWS, the default is a Classic Load Balancer, which carries no UDP. Other platforms ignore this.
      service.beta.kubernetes.io/aws-load-balancer-type: nlb
      service.beta.kubernetes.io/aws-load-balancer-cross-zone-load-balancing-enabled: "true"
node:
  flavor: runtime-class
