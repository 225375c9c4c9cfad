# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: node
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: node
spec:
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 10%
  selector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tidewater
        app.kubernetes.io/component: node
    spec:
      # An account without rights. The pod's only token is the one below, which only the agent
      # accepts.
      serviceAccountName: node
      automountServiceAccountToken: false
      enableServiceLinks: false
      tolerations:
      - key: nvidia.com/gpu
        operator: Exists
      - effect: NoSchedule
        operator: Exists
      # Where NVIDIA's container runtime is the default, as on EKS and AKS, it adds the library and the
      # devices to the container, without a host path or privileges. Other flavors cover
      # other nodes. A pod that gets no library keeps running, and Kubernetes' count of GPUs applies.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: nvidia.com/gpu.present
                operator: In
                values:
                - "true"
              - key: nvidia.com/gpu.deploy.client
                operator: NotIn
                values:
                - paused-for-driver-upgrade
                - paused-for-mig-change
                - "false"
              - key: tidewater.dev/node-role
                operator: NotIn
                values:
                - "off"
            - matchExpressions:
              - key: nvidia.com/gpu.product
                operator: Exists
              - key: nvidia.com/gpu.deploy.client
                operator: NotIn
                values:
                - paused-for-driver-upgrade
                - paused-for-mig-change
                - "false"
              - key: tidewater.dev/node-role
                operator: NotIn
                values:
                - "off"
            - matchExpressions:
              - key: cloud.google.com/gke-accelerator
                operator: Exists
              - key: nvidia.com/gpu.deploy.client
                operator: NotIn
                values:
                - paused-for-driver-upgrade
                - paused-for-mig-change
                - "false"
              - key: tidewater.dev/node-role
                operator: NotIn
                values:
                - "off"
            - matchExpressions:
              - key: eks.amazonaws.com/instance-gpu-manufacturer
                operator: In
                values:
                - nvidia
              - key: nvidia.com/gpu.deploy.client
                operator: NotIn
                values:
                - paused-for-driver-upgrade
                - paused-for-mig-change
                - "false"
              - key: tidewater.dev/node-role
                operator: NotIn
                values:
                - "off"
            - matchExpressions:
              - key: karpenter.k8s.aws/instance-gpu-manufacturer
                operator: In
                values:
                - nvidia
              - key: nvidia.com/gpu.deploy.client
                operator: NotIn
                values:
                - paused-for-driver-upgrade
                - paused-for-mig-change
                - "false"
              - key: tidewater.dev/node-role
                operator: NotIn
                values:
                - "off"
            - matchExpressions:
              - key: kubernetes.azure.com/accelerator
                operator: In
                values:
                - nvidia
              - key: nvidia.com/gpu.deploy.client
                operator: NotIn
                values:
                - paused-for-driver-upgrade
                - paused-for-mig-change
                - "false"
              - key: tidewater.dev/node-role
                operator: NotIn
                values:
                - "off"
            - matchExpressions:
              - key: karpenter.azure.com/sku-gpu-manufacturer
                operator: In
                values:
                - nvidia
              - key: nvidia.com/gpu.deploy.client
                operator: NotIn
                values:
                - paused-for-driver-upgrade
                - paused-for-mig-change
                - "false"
              - key: tidewater.dev/node-role
                operator: NotIn
                values:
                - "off"
            - matchExpressions:
              - key: node.kubernetes.io/instance-type
                operator: In
                values:
                - p3.2xlarge
                - p3.8xlarge
                - p3.16xlarge
                - p3dn.24xlarge
                - p4d.24xlarge
                - p4de.24xlarge
                - p5.4xlarge
                - p5.48xlarge
                - p5e.48xlarge
                - p5en.48xlarge
                - p6-b200.48xlarge
                - p6-b300.48xlarge
                - p6e-gb200.36xlarge
                - g4dn.xlarge
                - g4dn.2xlarge
                - g4dn.4xlarge
                - g4dn.8xlarge
                - g4dn.16xlarge
                - g4dn.12xlarge
                - g4dn.metal
                - g5.xlarge
                - g5.2xlarge
                - g5.4xlarge
                - g5.8xlarge
                - g5.16xlarge
                - g5.12xlarge
                - g5.24xlarge
                - g5.48xlarge
                - g5g.xlarge
                - g5g.2xlarge
                - g5g.4xlarge
                - g5g.8xlarge
                - g5g.16xlarge
                - g5g.metal
                - g6.xlarge
                - g6.2xlarge
                - g6.4xlarge
                - g6.8xlarge
                - g6.16xlarge
                - gr6.4xlarge
                - gr6.8xlarge
                - g6.12xlarge
                - g6.24xlarge
                - g6.48xlarge
                - g6e.xlarge
                - g6e.2xlarge
                - g6e.4xlarge
                - g6e.8xlarge
                - g6e.16xlarge
                - g6e.12xlarge
                - g6e.24xlarge
                - g6e.48xlarge
                - g7.2xlarge
                - g7.4xlarge
                - g7.8xlarge
                - g7.12xlarge
                - g7.24xlarge
                - g7.48xlarge
                - g7e.2xlarge
                - g7e.4xlarge
                - g7e.8xlarge
                - g7e.12xlarge
                - g7e.24xlarge
                - g7e.48xlarge
              - key: nvidia.com/gpu.deploy.client
                operator: NotIn
                values:
                - paused-for-driver-upgrade
                - paused-for-mig-change
                - "false"
              - key: tidewater.dev/node-role
                operator: NotIn
                values:
                - "off"
      # Only root can access the kubelet's socket and its folder. The container runs as root without
      # capabilities, so it can open files of root, but change nothing.
      securityContext:
        runAsUser: 0
        runAsGroup: 0
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: node
          image: "localhost/tidewater:0.4.0"
          imagePullPolicy: IfNotPresent
          args:
            - node
            - --agent=agent.tidewater:7700
            - --cluster=$(CLUSTER)
            - --ca=/settings/ca.pem
            - --token=/token/token
            - --node-name=$(NODE_NAME)
            - --pod-resources=/pod-resources/kubelet.sock
          env:
            # Where huge pages are always on, the allocator would round its small heaps up to 2 MiB each.
            - name: MIMALLOC_ALLOW_THP
              value: "0"
            - name: CLUSTER
              valueFrom:
                configMapKeyRef:
                  name: "node"
                  key: cluster
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: NVIDIA_VISIBLE_DEVICES
              value: "all"
            - name: NVIDIA_DRIVER_CAPABILITIES
              value: "utility"
            # The folder in which that runtime puts the library. The runtime can't register it in
            # the read-only file system.
            - name: LD_LIBRARY_PATH
              value: "/usr/lib/x86_64-linux-gnu:/usr/lib/aarch64-linux-gnu:/usr/lib64"
            - name: RUST_LOG
              value: "info"
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: token
              mountPath: /token
              readOnly: true
            - name: settings
              mountPath: /settings
              readOnly: true
            # The folder instead of the socket, because a restarted kubelet creates a new one.
            - name: pod-resources
              mountPath: /pod-resources
              readOnly: true
      volumes:
        - name: token
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  audience: tidewater-agent
                  expirationSeconds: 3600
        - name: settings
          configMap:
            name: "node"
            items:
              - key: ca.pem
                path: ca.pem
        - name: pod-resources
          hostPath:
            path: "/var/lib/kubelet/pod-resources"
            type: Directory
