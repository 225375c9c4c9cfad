//go:build tools

// Package tools names Karpenter with its kwok provider, which buys simulated nodes.
package tools

import _ "sigs.k8s.io/karpenter/kwok"
