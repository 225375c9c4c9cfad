apiVersion: v2
name: tidewater
description: Pools the GPUs of many Kubernetes clusters
type: application
version: 0.4.0
appVersion: 0.4.0
# For ValidatingAdmissionPolicy. The suffix admits versions such as v1.30.2-eks-1552ad0.
kubeVersion: ">=1.30.0-0"
keywords: [gpu, scheduler, multi-cluster, ray, spark]
