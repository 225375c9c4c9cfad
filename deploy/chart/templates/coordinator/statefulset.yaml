{{- if .Values.coordinator.enabled }}
{{- $role := .Values.coordinator }}
{{- $replicas := include "tidewater.replicas" . | splitList " " }}
{{- /* Helm renders this file before validate.yaml. */}}
{{- if lt (len $role.identitySecrets) (len $replicas) }}
{{- fail "coordinator.identitySecrets: name one Secret for each replica" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tidewater.labels" (list . "coordinator") | nindent 4 }}
spec:
  replicas: {{ $role.replicas }}
  serviceName: coordinators
  # Pods have the numbers of their replicas: coordinator-1 is replica 1.
  ordinals:
    start: 1
  # A replica is ready once it knows a leader, which requires two running replicas.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: coordinator
  template:
    metadata:
      {{- include "tidewater.podMetadata" (list . "coordinator") | nindent 6 }}
    spec:
      {{- if $role.cloudIdentity.provider }}
      serviceAccountName: coordinator
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- include "tidewater.podSettings" (list . $role) }}
      {{- include "tidewater.unprivileged" . | nindent 6 }}
      {{- include "tidewater.spread" (list . "coordinator") | nindent 6 }}
      containers:
        - name: coordinator
          image: {{ include "tidewater.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - coordinator
            - --data-dir=/data
            - --identity=/identity
            - --listen=[::]:7600
            - --http=[::]:7700
            {{- if include "tidewater.coordinator.settings" . }}
            - --access=/settings/access.yaml
            {{- else if $role.signIn.required }}
            - --access=/access/access.yaml
            {{- else }}
            - --access-if-exists=/access/access.yaml
            {{- end }}
            - --probes=[::]:7701
            {{- range $replicas }}
            - --peer={{ . }}=coordinator-{{ . }}.coordinators:7600
            {{- end }}
            {{- range concat $role.allowedHosts (list $role.api.ingress.host $role.api.route.host) | compact | uniq }}
            - --allowed-host={{ . }}
            {{- end }}
            {{- with $role.workloadIssuer }}
            - {{ include "tidewater.flag" (list "workload-issuer" .) }}
            {{- end }}
            {{- with $role.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- include "tidewater.env" (list $role "RUST_LOG" .Values.logLevel) }}
            # The image has no CAs for the issuers' certificates.
            {{- include "tidewater.env" (list $role "SSL_CERT_FILE" "/access/roots.crt") }}
            {{- if include "tidewater.hasPoolMetrics" . }}
            {{- include "tidewater.env" (list $role "TIDEWATER_PUBLIC_POOL_METRICS" "true") }}
            {{- end }}
            {{- with $role.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: quic
              containerPort: 7600
              protocol: UDP
            - name: http
              containerPort: 7700
            - name: probes
              containerPort: 7701
          # On a port of their own, so that busy clients of the API don't delay them.
          readinessProbe:
            httpGet:
              path: /readyz
              port: probes
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            httpGet:
              path: /healthz
              port: probes
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Reading a long log takes time.
          startupProbe:
            httpGet:
              path: /healthz
              port: probes
            periodSeconds: 2
            failureThreshold: 150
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
            # Only its own identity, so that a replica can't act as another one.
            - name: identities
              mountPath: /identity
              subPathExpr: $(POD_NAME)
              readOnly: true
            - name: access
              mountPath: /access
              readOnly: true
            {{- if include "tidewater.coordinator.settings" . }}
            - name: settings
              mountPath: /settings
              readOnly: true
            {{- end }}
            {{- with $role.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- if not $role.signIn.required }}
        # It is optional, so that an upgrade does not turn sign-in on. Once it was on, replicas need it.
        {{- end }}
        - name: access
          secret:
            secretName: {{ $role.signIn.secret | quote }}
            optional: {{ not $role.signIn.required }}
            defaultMode: 0440
        - name: identities
          projected:
            defaultMode: 0440
            sources:
              {{- range $index, $replica := $replicas }}
              - secret:
                  name: {{ index $role.identitySecrets $index | quote }}
                  items:
                    - {key: ca.pem, path: coordinator-{{ $replica }}/ca.pem}
                    - {key: cert.pem, path: coordinator-{{ $replica }}/cert.pem}
                    - {key: key.pem, path: coordinator-{{ $replica }}/key.pem}
              {{- end }}
              # The issuers renew all certificates. Identities of 0.1.0 have none, of which replicas warn.
              {{- range $index, $replica := $replicas }}
              - secret:
                  name: {{ index $role.identitySecrets $index | quote }}
                  optional: true
                  items:
                    - {key: issuer.pem, path: coordinator-{{ $replica }}/issuer.pem}
                    - {key: issuer.key, path: coordinator-{{ $replica }}/issuer.key}
              {{- end }}
        {{- if include "tidewater.coordinator.settings" . }}
        - name: settings
          configMap:
            name: coordinator
        {{- end }}
        {{- with $role.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  # The log is the state of the federation, so it is deleted only manually.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  {{- /* This is immutable, so it gets no labels. */}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: {{ $role.storage.size }}
        {{- with $role.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
{{- end }}
