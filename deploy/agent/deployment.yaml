# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: agent
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  # One replica holds the Lease and acts. The other one takes over if necessary.
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: tidewater
      app.kubernetes.io/component: agent
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tidewater
        app.kubernetes.io/component: agent
    spec:
      serviceAccountName: agent
      automountServiceAccountToken: true
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: tidewater
                    app.kubernetes.io/component: agent
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: tidewater
              app.kubernetes.io/component: agent
      containers:
        - name: agent
          image: "localhost/tidewater:0.4.0"
          imagePullPolicy: IfNotPresent
          args:
            - agent
            - --kubernetes
            - --cluster=$(CLUSTER)
            - --fleet=/settings/fleet.toml
            - --data-dir=/data
            - --identity=/identity
            - --listen-nodes=[::]:7700
            - --listen-guards=[::]:7710
            - --guard-address=agent.tidewater.svc:7710
            - --guard-image=localhost/tidewater:0.4.0
            - --node-account=tidewater-nodes/node
            - --coordinator=1=$(COORDINATOR_1)
            - --coordinator=2=$(COORDINATOR_2)
            - --coordinator=3=$(COORDINATOR_3)
          env:
            - name: TIDEWATER_AGENT_MAX_LOGS
              value: 5120Mi
            - name: CLUSTER
              valueFrom:
                configMapKeyRef:
                  name: "agent"
                  key: cluster
            - name: COORDINATOR_1
              valueFrom:
                configMapKeyRef:
                  name: "agent"
                  key: coordinator-1
            - name: COORDINATOR_2
              valueFrom:
                configMapKeyRef:
                  name: "agent"
                  key: coordinator-2
            - name: COORDINATOR_3
              valueFrom:
                configMapKeyRef:
                  name: "agent"
                  key: coordinator-3
            - name: RUST_LOG
              value: "info"
            # Not a flag, so that the probes survive a patch that replaces all arguments.
            - name: TIDEWATER_AGENT_PROBES
              value: "[::]:7701"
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
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              ephemeral-storage: 7Gi
              memory: 256Mi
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
      volumes:
        # Logs of the attempts that this replica managed, cached code, and its name, with which it regains the
        # Lease sooner after a restart.
        - name: data
          emptyDir:
            sizeLimit: 10Gi
        - name: identity
          secret:
            secretName: "agent-identity"
            defaultMode: 0440
        - name: settings
          configMap:
            name: "agent"
            items:
              - key: fleet.toml
                path: fleet.toml
