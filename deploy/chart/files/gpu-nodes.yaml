nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms:
      # The GPU operator and recent nodes of EKS set this one. Set it yourself on other nodes.
      - matchExpressions:
          - {key: nvidia.com/gpu.present, operator: In, values: ["true"]}
      - matchExpressions:
          - {key: nvidia.com/gpu.product, operator: Exists}
      - matchExpressions:
          - {key: cloud.google.com/gke-accelerator, operator: Exists}
      - matchExpressions:
          - {key: eks.amazonaws.com/instance-gpu-manufacturer, operator: In, values: [nvidia]}
      - matchExpressions:
          - {key: karpenter.k8s.aws/instance-gpu-manufacturer, operator: In, values: [nvidia]}
      - matchExpressions:
          - {key: kubernetes.azure.com/accelerator, operator: In, values: [nvidia]}
      - matchExpressions:
          - {key: karpenter.azure.com/sku-gpu-manufacturer, operator: In, values: [nvidia]}
      # Node groups of EKS have nothing else.
      - matchExpressions:
          - key: node.kubernetes.io/instance-type
            operator: In
            values: [
              p3.2xlarge, p3.8xlarge, p3.16xlarge, p3dn.24xlarge, p4d.24xlarge, p4de.24xlarge,
              p5.4xlarge, p5.48xlarge, p5e.48xlarge, p5en.48xlarge, p6-b200.48xlarge,
              p6-b300.48xlarge, p6e-gb200.36xlarge, g4dn.xlarge, g4dn.2xlarge, g4dn.4xlarge,
              g4dn.8xlarge, g4dn.16xlarge, g4dn.12xlarge, g4dn.metal, g5.xlarge, g5.2xlarge,
              g5.4xlarge, g5.8xlarge, g5.16xlarge, g5.12xlarge, g5.24xlarge, g5.48xlarge, g5g.xlarge,
              g5g.2xlarge, g5g.4xlarge, g5g.8xlarge, g5g.16xlarge, g5g.metal, g6.xlarge, g6.2xlarge,
              g6.4xlarge, g6.8xlarge, g6.16xlarge, gr6.4xlarge, gr6.8xlarge, g6.12xlarge, g6.24xlarge,
              g6.48xlarge, g6e.xlarge, g6e.2xlarge, g6e.4xlarge, g6e.8xlarge, g6e.16xlarge,
              g6e.12xlarge, g6e.24xlarge, g6e.48xlarge, g7.2xlarge, g7.4xlarge, g7.8xlarge,
              g7.12xlarge, g7.24xlarge, g7.48xlarge, g7e.2xlarge, g7e.4xlarge, g7e.8xlarge,
              g7e.12xlarge, g7e.24xlarge, g7e.48xlarge
            ]
