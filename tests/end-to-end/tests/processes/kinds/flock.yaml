apiVersion: tidewater.dev/v1
kind: WorkloadKind
metadata: {name: flocks.birds.example}
spec:
  apiVersion: birds.example/v3
  kind: Flock
  plural: flocks
  operator: the shepherd
  groups:
    - each: /spec/species/*
      template: bird
      count: {product: [{field: pairs, default: 1}, 2]}
  status:
    succeeded: [{field: /status/state, oneOf: [Landed]}]
    failed: [{field: /status/state, oneOf: [Scattered]}]
