# The values from which ./generate renders the kustomize folders.
createNamespace: true
coordinator:
  enabled: true
  signIn: {required: false}
agent: {enabled: true, existingConfigMap: agent}
node: {enabled: true, existingConfigMap: node}
spark:
  namespaces: [default]
monitoring:
  # deploy/coordinator is also applied without deploy/monitoring.
  poolMetrics: false
  monitors: {enabled: true}
