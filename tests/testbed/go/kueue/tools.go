//go:build tools

// Package tools names Kueue, with which a benchmark compares Tidewater.
package tools

import _ "sigs.k8s.io/kueue/cmd/kueue"
