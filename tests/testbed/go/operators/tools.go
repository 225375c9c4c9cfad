//go:build tools

// Package tools names the operators. They share one module, so that Kubernetes' libraries are compiled only once.
package tools

import (
	_ "github.com/kubeflow/trainer/v2/cmd/trainer-controller-manager"
	_ "sigs.k8s.io/jobset"
	_ "sigs.k8s.io/lws/cmd"
)
