# Install one release per cluster, and enable the roles that run there. Unknown keys are errors.
# The chart neither creates nor stores keys: it refers to Secrets by name.

image:
  # The default works only on nodes that already have the image.
  repository: localhost/tidewater
  # Default: the chart's appVersion.
  tag: ""
  # Such as sha256:0123..., to pin the image.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets, which must exist in the release's namespace and in node.namespace.
  pullSecrets: []

# Renders the release's namespace, with pod security `restricted`. This is for `helm template`;
# `helm install` needs the namespace to exist first.
createNamespace: false

# Added to all objects and pods, but never to selectors.
commonLabels: {}

# The value of RUST_LOG.
logLevel: info

# Leaves user and group IDs to OpenShift, grants the node role the SCC `privileged`, and keeps jobs
# out of the openshift-* namespaces.
openshift: false

# For all Services; by default the cluster decides. Pods always listen on both IPv4 and IPv6.
# SingleStack, PreferDualStack or RequireDualStack.
ipFamilyPolicy: ""
# Such as [IPv6, IPv4]. Kubernetes does not let the first one change later.
ipFamilies: []

networkPolicy:
  enabled: true
  # The ports on which the DNS pods listen.
  dnsPorts: [53]
  # The TCP ports of API servers and sign-in issuers.
  httpsPorts: [443, 6443]
  # Further egress rules, such as for a bucket on port 9000 or for HTTPS_PROXY.
  coordinatorEgress: []
  agentEgress: []

coordinator:
  enabled: false
  # 1 or 3. docs/tasks/upkeep.md has the steps from 1 to 3. Coordinators refuse to go from 3 to 1.
  replicas: 3
  # One Secret per replica, with the files of `tidewater identity --replica N`.
  identitySecrets: [coordinator-1, coordinator-2, coordinator-3]
  signIn:
    # The files that `tidewater access init` writes to its folder `coordinator`.
    secret: coordinator-access
    # If false, sign-in is off until the Secret exists, and whoever reaches the API may do anything.
    required: true
    # If either list is set, they replace the Secret's access.yaml, and admin.kubeconfig still works.
    # Such as [{url: "https://login.example.org", clientId: tidewater, usernameClaim: email}].
    # The Secret's files are in /access, for fields such as clientSecretFile.
    issuers: []
    # Such as [{kind: Group, name: platform}].
    admins: []
  # Host names of the API, besides those of the ingress and the route.
  allowedHosts: []
  # The https URL at which verifiers of workload tokens reach the API. Default: no tokens.
  workloadIssuer: ""
  # The identity with which replicas use buckets (--code-store and --log-store in extraArgs).
  cloudIdentity:
    # aws, gcp or azure. The pods then get the service account `coordinator`, and may reach the
    # cloud's source of credentials.
    provider: ""
    # Of that account, such as {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/tidewater"}.
    annotations: {}

  # Kubernetes does not let className or size change in an existing StatefulSet.
  storage:
    # Default: the cluster's default class.
    className: ""
    size: 10Gi
    # With a provisioner, the chart also creates the class that className names.
    provisioner: ""
    parameters: {}
    allowedTopologies: []
  # `preferred`, `required` or `none`. A disk ties its replica to the zone of its first start.
  # With `required`, each replica waits for a zone of its own.
  zoneSpread: preferred

  # A UDP Service for each replica, coordinator-N-outside, for agents in other clusters.
  outside:
    enabled: true
    # LoadBalancer, NodePort or ClusterIP.
    type: LoadBalancer
    port: 7600
    annotations: {}
    loadBalancerClass: ""
    # CIDRs from which agents connect. Default: any.
    loadBalancerSourceRanges: []
    # Default: Local for a LoadBalancer, and Cluster for a NodePort, so that any node will do.
    externalTrafficPolicy: ""
    # CIDRs of load balancers that check pods directly, on port 7701. That port also has metrics.
    healthCheckRanges: []
    # One entry per replica, with any of: annotations, loadBalancerIP, nodePort, externalIPs.
    perReplica: []

  # Ways to the API and the web page besides `kubectl port-forward`. All need signIn.required.
  api:
    # NetworkPolicy peers that may connect. Default: anybody if one of the ways below is enabled.
    # Pods of this namespace with the label tidewater.dev/api-client=true always may.
    allowFrom: []
    # Annotations of the Service `tidewater`, from which some ingress controllers read settings.
    serviceAnnotations: {}
    # A TCP load balancer, tidewater-outside.
    loadBalancer:
      enabled: false
      port: 443
      annotations: {}
      loadBalancerClass: ""
      loadBalancerSourceRanges: []
    # The API serves TLS itself. Have the controller pass it through, or client certificates fail.
    ingress:
      enabled: false
      host: ""
      className: ""
      annotations: {}
      # Only for a controller that terminates TLS and encrypts again.
      tlsSecret: ""
    # An OpenShift Route that passes TLS through.
    route:
      enabled: false
      host: ""
      annotations: {}

  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 4Gi}
  nodeSelector: {}
  tolerations: []
  # Replaces the default, which prefers a separate node for each replica.
  affinity: {}
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  # Such as [--max-stored=2Gi].
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

agent:
  enabled: false
  # The name of this cluster in the federation, as in its certificate.
  cluster: ""
  # HOST:PORT of each coordinator, in the order of their numbers. Default: those of this release.
  coordinators: []
  # The https URL of the coordinators' API. While UDP does not get through, the agent connects there
  # with WebSockets, through HTTPS_PROXY in extraEnv if that is set. Without any way for UDP, leave
  # `coordinators` empty, and set coordinator.replicas to their number.
  coordinatorUrl: ""
  # The files of `tidewater identity --cluster NAME`.
  identitySecret: agent-identity

  # Describe the cluster in one of three ways. First, with these values, of which region is required:
  region: ""
  # The price of a GPU-hour by model, such as {H100: 2.5}. Changing prices restarts nothing.
  prices: {}
  # Any of ray, spark and batch. Default: all.
  frameworks: []
  # Rules that name unknown GPUs: [{model: H100, labels: {KEY: VALUE}, gpus: 8}].
  gpuModels: []
  # Second, with the text of a fleet file: --set-file agent.fleet=fleet.toml
  fleet: ""
  # Third, with a ConfigMap of your own, which also replaces `cluster` and `coordinators`. Its keys
  # are cluster, fleet.toml, and coordinator-N for each of coordinator.replicas.
  existingConfigMap: ""

  # One replica is active, and the others stand by.
  replicas: 2
  zoneSpread: preferred
  # The size of its volume. Logs take at most half of it, and cached code up to 2Gi.
  logsSizeLimit: 10Gi

  # Settings for the pods of jobs, not for the agent's own.
  jobs:
    # The image from which jobs get their guard for failover, and the program that fetches their code.
    # Default: `image`. Pods pull it in
    # their own namespace, without image.pullSecrets.
    guardImage: ""
    # Taints that all jobs tolerate, as KEY[=VALUE][:EFFECT].
    tolerations: []
    priorityClassName: ""
    # The class of non-preemptible jobs.
    firmPriorityClassName: ""
    podLabels: {}
    podAnnotations: {}
    # The containers that a service mesh injects and that may add NET_ADMIN and NET_RAW, each with the
    # repository of its image: {istio-init: docker.io/istio/proxyv2}.
    injectedContainers: {}
    # If false, the agent may not create namespaces, and jobs in missing ones fail.
    createNamespaces: true

  # Lets the agent ask the Cluster Autoscaler for the nodes of its fleet file's node groups with
  # ProvisioningRequests. Otherwise it uses placeholder pods.
  provisioningRequests: false

  resources:
    # A node that runs out of disk space first evicts the pods that use more than they request.
    requests: {cpu: 100m, memory: 256Mi, ephemeral-storage: 7Gi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  # Replaces the default, which prefers a separate node for each replica.
  affinity: {}
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Measures the GPUs of each node. It needs the agent, and Kubernetes 1.32 or later.
node:
  enabled: false
  # How its pods get NVIDIA's library:
  #   default        NVIDIA's container runtime is the default, as on AKS and on Amazon Linux
  #   runtime-class  that runtime is the RuntimeClass below, as with the GPU operator and k3s
  #   nri            the GPU operator's NRI plugin adds it, if it allows management devices in the namespace below
  #   bottlerocket   privileged; also for EKS Auto Mode
  #   gke            privileged, with the driver mounted from the node; not for Autopilot
  flavor: default
  runtimeClassName: nvidia
  # A namespace of its own, because its pods need pod security `privileged`.
  namespace: tidewater-nodes
  createNamespace: true
  # The CA's certificate, which is public: --set-file node.ca=ca/ca.pem
  ca: ""
  # Or a ConfigMap of your own in that namespace, with the keys cluster and ca.pem.
  existingConfigMap: ""
  # The folder of the kubelet's socket, which tells which pods use which GPUs. If this is empty,
  # Tidewater has to guess, but the pods need neither root nor this host path.
  podResourcesPath: /var/lib/kubelet/pod-resources

  resources:
    requests: {cpu: 20m, memory: 64Mi}
    limits: {memory: 256Mi}
  nodeSelector: {}
  # GPUs are measured whichever jobs their node is kept for.
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists}
    - {effect: NoSchedule, operator: Exists}
  # Replaces the default, which selects nodes that a cloud or NVIDIA's tools label as having GPUs.
  affinity: {}
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

spark:
  # Existing namespaces that get the service account of Spark's drivers, with a narrow role.
  namespaces: []
  serviceAccount: spark
  # Names of Secrets in each of those namespaces.
  imagePullSecrets: []

monitoring:
  # NetworkPolicy peers that may read metrics. Default: if monitors are enabled, the pods with the
  # label app.kubernetes.io/name=prometheus in the namespace `monitoring`.
  allowFrom: []
  # Whether the metrics port, which has no sign-in, names pools: true, false or `auto`. That is true
  # if monitors and network policies are enabled, and no healthCheckRanges open the port to others.
  poolMetrics: auto
  # A ServiceMonitor for coordinators and a PodMonitor for agents. They need the Prometheus operator.
  monitors:
    enabled: false
    interval: 15s
    # Labels by which your Prometheus selects them, such as {release: kube-prometheus-stack}.
    labels: {}
  # A PrometheusRule with the alerts.
  rules:
    enabled: false
    labels: {}
    # Names of alerts to leave out.
    disabled: []
  # A ConfigMap for each Grafana dashboard.
  dashboards:
    enabled: false
    # Default: the release's.
    namespace: ""
    labels: {grafana_dashboard: "1"}
    annotations: {}
