# For an IPv6 cluster, after values-eks.yaml or values-eks-auto.yaml.
coordinator:
  outside:
    annotations:
      service.beta.kubernetes.io/aws-load-balancer-ip-address-type: dualstack
      # A dual-stack load balancer needs this for UDP.
      service.beta.kubernetes.io/aws-load-balancer-enable-prefix-for-ipv6-source-nat: "on"
    # A VPC's IPv6 range is not predictable. Narrow this to the load balancers' subnets, or whatever
    # the security groups admit can read the metrics.
    healthCheckRanges: ["::/0"]
  api:
    loadBalancer:
      annotations:
        service.beta.kubernetes.io/aws-load-balancer-ip-address-type: dualstack
