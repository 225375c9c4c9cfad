# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: node
  namespace: "tidewater-nodes"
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
            # Otherwise GKE denies access to the devices, Bottlerocket ignores NVIDIA_VISIBLE_DEVICES,
            # and OpenShift's SELinux policy denies access to the kubelet's socket.
            privileged: true
            allowPrivilegeEscalation: true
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
