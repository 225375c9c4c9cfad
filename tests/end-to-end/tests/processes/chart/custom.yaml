# Departs from as many defaults as possible, with names that YAML could take for numbers or booleans.
image: {repository: "registry.example.org:5000/tw", tag: "1.10", pullSecrets: ["123"]}
commonLabels: {team: "no"}
ipFamilyPolicy: PreferDualStack
coordinator:
  replicas: 1
  identitySecrets: [first]
  signIn:
    secret: "true"
    issuers: [{url: "https://login.example.org", clientId: tidewater, clientSecretFile: /access/client}]
    admins: [{kind: Group, name: platform}]
  workloadIssuer: https://tidewater.example.org
  storage: {className: fast, size: 50Gi}
  zoneSpread: required
  outside: {type: NodePort, perReplica: [{nodePort: 30601, annotations: {dns: one}}]}
  api:
    allowFrom: [{ipBlock: {cidr: 192.0.2.0/24}}]
    loadBalancer: {enabled: true, loadBalancerSourceRanges: [192.0.2.0/24]}
    ingress: {enabled: true, host: tidewater.example.org, className: nginx}
  extraArgs: [--max-stored=2Gi]
  extraVolumes: [{name: more, emptyDir: {}}]
  extraVolumeMounts: [{name: more, mountPath: /more}]
agent:
  coordinators: ["[2001:db8::1]:30601"]
  identitySecret: own
  prices: {L4: 1, A100-40GB-MIG-1g.5gb: "0.25"}
  frameworks: [batch]
  gpuModels: [{model: NVIDIA L20, labels: {example.com/card: "l20-*"}, gpus: 8}]
  jobs:
    createNamespaces: false
    priorityClassName: low
    firmPriorityClassName: high
    tolerations: ["sku=gpu:NoSchedule"]
    podLabels: {gang: "{gang}"}
    podAnnotations: {note: "a: \"b\" # $(CLUSTER)\n{{ c }}"}
  resources: {limits: {memory: 2Gi}}
  nodeSelector: {pool: system}
  tolerations: [{key: CriticalAddonsOnly, operator: Exists}]
  priorityClassName: system-cluster-critical
  extraEnv: [{name: RUST_LOG, value: debug}]
node: {podResourcesPath: ""}
spark: {namespaces: [default], serviceAccount: driver, imagePullSecrets: [registry]}
monitoring:
  allowFrom: [{podSelector: {matchLabels: {app: collector}}}]
  dashboards: {enabled: true}
