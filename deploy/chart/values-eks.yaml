# Amazon EKS with node groups or Karpenter. The coordinators' cluster needs the EBS CSI driver and the
# AWS Load Balancer Controller: the built-in one defaults to Classic Load Balancers, which carry no UDP.
# In an IPv6 cluster, add values-eks-ipv6.yaml.
coordinator:
  # Clusters created with 1.30 or later have no default storage class.
  storage:
    className: tidewater
    provisioner: ebs.csi.aws.com
    parameters: {type: gp3, encrypted: "true"}
  outside:
    annotations:
      service.beta.kubernetes.io/aws-load-balancer-type: external
      service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
      # Use `internal` if all clusters can reach this VPC.
      service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing
      # Each load balancer has a single pod, which the addresses of all zones must reach.
      service.beta.kubernetes.io/aws-load-balancer-attributes: load_balancing.cross_zone.enabled=true
      # By default, agents' packets would go to a replaced pod for five more minutes.
      service.beta.kubernetes.io/aws-load-balancer-target-group-attributes: deregistration_delay.timeout_seconds=5,deregistration_delay.connection_termination.enabled=true
      # The default check is TCP on the UDP port, which always fails.
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-protocol: HTTP
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-port: "7701"
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-path: /healthz
    # Narrow these to the load balancers' subnets, or all pods in the VPC can read the metrics.
    healthCheckRanges: [10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, 100.64.0.0/10]
  api:
    loadBalancer:
      annotations:
        service.beta.kubernetes.io/aws-load-balancer-type: external
        service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
        service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing
        service.beta.kubernetes.io/aws-load-balancer-attributes: load_balancing.cross_zone.enabled=true
node:
  # For Amazon Linux 2023, on which you install NVIDIA's device plugin yourself. Otherwise `bottlerocket`.
  flavor: default
