{{- if .Values.node.enabled }}
{{- $role := .Values.node }}
{{- $configMap := $role.existingConfigMap | default "node" | quote }}
{{- $gke := eq $role.flavor "gke" }}
{{- $privileged := or $gke (eq $role.flavor "bottlerocket") (and .Values.openshift (ne $role.podResourcesPath "")) }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: node
  namespace: {{ .Values.node.namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "node") | nindent 4 }}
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
      {{- include "tidewater.podMetadata" (list . "node") | nindent 6 }}
    spec:
      # An account without rights. The pod's only token is the one below, which only the agent
      # accepts.
      serviceAccountName: node
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- include "tidewater.podSettings" (list . $role) }}
      # Where NVIDIA's container runtime is the default, as on EKS and AKS, it adds the library and the
      # devices to the container, without a host path or privileges. Other flavors cover
      # other nodes. A pod that gets no library keeps running, and Kubernetes' count of GPUs applies.
      {{- if eq $role.flavor "runtime-class" }}
      runtimeClassName: {{ $role.runtimeClassName | quote }}
      {{- end }}
      affinity:
        {{- include "tidewater.node.affinity" . | nindent 8 }}
      {{- if or $role.podResourcesPath $privileged }}
      # Only root can access the kubelet's socket and its folder. The container runs as root without
      # capabilities, so it can open files of root, but change nothing.
      securityContext:
        runAsUser: 0
        runAsGroup: 0
        seccompProfile:
          type: RuntimeDefault
      {{- else }}
      {{- include "tidewater.unprivileged" . | nindent 6 }}
      {{- end }}
      containers:
        - name: node
          image: {{ include "tidewater.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - node
            - --agent=agent.{{ .Release.Namespace }}:7700
            - --cluster=$(CLUSTER)
            - --ca=/settings/ca.pem
            - --token=/token/token
            - --node-name=$(NODE_NAME)
            {{- if $role.podResourcesPath }}
            - --pod-resources=/pod-resources/kubelet.sock
            {{- end }}
            {{- with $role.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            # Where huge pages are always on, the allocator would round its small heaps up to 2 MiB each.
            {{- include "tidewater.env" (list $role "MIMALLOC_ALLOW_THP" "0") }}
            - name: CLUSTER
              valueFrom:
                configMapKeyRef:
                  name: {{ $configMap }}
                  key: cluster
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            {{- include "tidewater.env" (list $role "NVIDIA_VISIBLE_DEVICES" "all") }}
            {{- include "tidewater.env" (list $role "NVIDIA_DRIVER_CAPABILITIES" "utility") }}
            {{- if $gke }}
            {{- include "tidewater.env" (list $role "LD_LIBRARY_PATH" "/usr/local/nvidia/lib64") }}
            {{- else }}
            # The folder in which that runtime puts the library. The runtime can't register it in
            # the read-only file system.
            {{- include "tidewater.env" (list $role "LD_LIBRARY_PATH" "/usr/lib/x86_64-linux-gnu:/usr/lib/aarch64-linux-gnu:/usr/lib64") }}
            {{- end }}
            {{- include "tidewater.env" (list $role "RUST_LOG" .Values.logLevel) }}
            {{- with $role.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          resources:
            {{- toYaml ($role.resources | default dict) | nindent 12 }}
          securityContext:
            {{- if $privileged }}
            # Otherwise GKE denies access to the devices, Bottlerocket ignores NVIDIA_VISIBLE_DEVICES,
            # and OpenShift's SELinux policy denies access to the kubelet's socket.
            privileged: true
            {{- end }}
            allowPrivilegeEscalation: {{ $privileged }}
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
            {{- if $role.podResourcesPath }}
            # The folder instead of the socket, because a restarted kubelet creates a new one.
            - name: pod-resources
              mountPath: /pod-resources
              readOnly: true
            {{- end }}
            {{- if $gke }}
            - name: driver
              mountPath: /usr/local/nvidia
              readOnly: true
            - name: driver-loaded
              mountPath: /driver-loaded
              readOnly: true
            {{- end }}
            {{- with $role.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
            name: {{ $configMap }}
            items:
              - key: ca.pem
                path: ca.pem
        {{- with $role.podResourcesPath }}
        - name: pod-resources
          hostPath:
            path: {{ quote . }}
            type: Directory
        {{- end }}
        {{- if $gke }}
        # A new node installs its driver while pods start. A container that starts earlier never
        # finds the library, so the kubelet waits for this device, as GKE's device plugin does.
        - name: driver-loaded
          hostPath:
            path: /dev/nvidia-uvm
            type: CharDevice
        # GKE gives its driver only to pods that request a GPU.
        - name: driver
          hostPath:
            path: /home/kubernetes/bin/nvidia
            type: Directory
        {{- end }}
        {{- with $role.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
