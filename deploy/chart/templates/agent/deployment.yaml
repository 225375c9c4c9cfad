{{- if .Values.agent.enabled }}
{{- $role := .Values.agent }}
{{- $configMap := $role.existingConfigMap | default "agent" | quote }}
{{- $coordinators := include "tidewater.coordinators" . | splitList " " }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: agent
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "agent") | nindent 4 }}
spec:
  # One replica holds the Lease and acts. The other one takes over if necessary.
  replicas: {{ $role.replicas }}
  selector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: agent
  template:
    metadata:
      {{- include "tidewater.podMetadata" (list . "agent") | nindent 6 }}
    spec:
      serviceAccountName: agent
      automountServiceAccountToken: true
      enableServiceLinks: false
      {{- include "tidewater.podSettings" (list . $role) }}
      {{- include "tidewater.unprivileged" . | nindent 6 }}
      {{- include "tidewater.spread" (list . "agent") | nindent 6 }}
      containers:
        - name: agent
          image: {{ include "tidewater.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - agent
            - --kubernetes
            - --cluster=$(CLUSTER)
            - --fleet=/settings/fleet.toml
            - --data-dir=/data
            - --identity=/identity
            - --listen-nodes=[::]:7700
            - --listen-guards=[::]:7710
            - --guard-address=agent.{{ .Release.Namespace }}.svc:7710
            - --guard-image={{ $role.jobs.guardImage | default (include "tidewater.image" .) }}
            - --node-account={{ .Values.node.namespace }}/node
            {{- range $index, $_ := $coordinators }}
            - --coordinator={{ add1 $index }}=$(COORDINATOR_{{ add1 $index }})
            {{- end }}
            {{- /* Defaults are left out, because kustomizations append these flags, and none may appear twice. */}}
            {{- if ne .Release.Namespace "tidewater" }}
            - --own-namespace={{ .Release.Namespace }}
            {{- end }}
            {{- if ne .Values.spark.serviceAccount "spark" }}
            - --spark-service-account={{ .Values.spark.serviceAccount }}
            {{- end }}
            {{- if not $role.jobs.createNamespaces }}
            - --keep-namespaces
            {{- end }}
            {{- with $role.jobs.priorityClassName }}
            - --priority-class={{ . }}
            {{- end }}
            {{- with $role.jobs.firmPriorityClassName }}
            - --firm-priority-class={{ . }}
            {{- end }}
            {{- range $role.jobs.tolerations }}
            - {{ include "tidewater.flag" (list "toleration" .) }}
            {{- end }}
            {{- range $key, $value := $role.jobs.podLabels }}
            - {{ include "tidewater.flag" (list "pod-label" (printf "%s=%s" $key $value)) }}
            {{- end }}
            {{- range $key, $value := $role.jobs.podAnnotations }}
            - {{ include "tidewater.flag" (list "pod-annotation" (printf "%s=%s" $key $value)) }}
            {{- end }}
            {{- if $role.jobs.injectedContainers }}
            - --list-own-containers
            {{- end }}
            {{- with $role.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: TIDEWATER_AGENT_MAX_LOGS
              value: {{ include "tidewater.agent.maxLogs" $role.logsSizeLimit }}
            - name: CLUSTER
              valueFrom:
                configMapKeyRef:
                  name: {{ $configMap }}
                  key: cluster
            {{- range $index, $_ := $coordinators }}
            - name: COORDINATOR_{{ add1 $index }}
              valueFrom:
                configMapKeyRef:
                  name: {{ $configMap }}
                  key: coordinator-{{ add1 $index }}
            {{- end }}
            {{- with $role.coordinatorUrl }}
            {{- include "tidewater.env" (list $role "TIDEWATER_AGENT_COORDINATOR_URL" .) }}
            {{- end }}
            {{- include "tidewater.env" (list $role "RUST_LOG" .Values.logLevel) }}
            # Not a flag, so that the probes survive a patch that replaces all arguments.
            {{- include "tidewater.env" (list $role "TIDEWATER_AGENT_PROBES" "[::]:7701") }}
            {{- with $role.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: nodes
              containerPort: 7700
              protocol: UDP
            - name: guards
              containerPort: 7710
              protocol: TCP
            - name: probes
              containerPort: 7701
          # Guards end their jobs if they can't reach a ready agent. So the probes are patient, and
          # don't depend on the coordinators.
          readinessProbe:
            httpGet:
              path: /readyz
              port: probes
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 30
          livenessProbe:
            httpGet:
              path: /healthz
              port: probes
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            {{- toYaml ($role.resources | default dict) | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: data
              mountPath: /data
            - name: identity
              mountPath: /identity
              readOnly: true
            # The whole folder, because the kubelet does not update a file that is mounted with subPath.
            - name: settings
              mountPath: /settings
              readOnly: true
            {{- with $role.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        # Logs of the attempts that this replica managed, cached code, and its name, with which it regains the
        # Lease sooner after a restart.
        - name: data
          emptyDir:
            sizeLimit: {{ $role.logsSizeLimit }}
        - name: identity
          secret:
            secretName: {{ $role.identitySecret | quote }}
            defaultMode: 0440
        - name: settings
          configMap:
            name: {{ $configMap }}
            items:
              - key: fleet.toml
                path: fleet.toml
        {{- with $role.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
