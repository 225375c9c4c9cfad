# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
spec:
  replicas: 3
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
      labels:
        app.kubernetes.io/name: tidewater
        app.kubernetes.io/component: coordinator
    spec:
      automountServiceAccountToken: false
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
                    app.kubernetes.io/component: coordinator
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: tidewater
              app.kubernetes.io/component: coordinator
      containers:
        - name: coordinator
          image: "localhost/tidewater:0.4.0"
          imagePullPolicy: IfNotPresent
          args:
            - coordinator
            - --data-dir=/data
            - --identity=/identity
            - --listen=[::]:7600
            - --http=[::]:7700
            - --access-if-exists=/access/access.yaml
            - --probes=[::]:7701
            - --peer=1=coordinator-1.coordinators:7600
            - --peer=2=coordinator-2.coordinators:7600
            - --peer=3=coordinator-3.coordinators:7600
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: RUST_LOG
              value: "info"
            # The image has no CAs for the issuers' certificates.
            - name: SSL_CERT_FILE
              value: "/access/roots.crt"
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
            limits:
              memory: 4Gi
            requests:
              cpu: 250m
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
            # Only its own identity, so that a replica can't act as another one.
            - name: identities
              mountPath: /identity
              subPathExpr: $(POD_NAME)
              readOnly: true
            - name: access
              mountPath: /access
              readOnly: true
      volumes:
        # It is optional, so that an upgrade does not turn sign-in on. Once it was on, replicas need it.
        - name: access
          secret:
            secretName: "coordinator-access"
            optional: true
            defaultMode: 0440
        - name: identities
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: "coordinator-1"
                  items:
                    - {key: ca.pem, path: coordinator-1/ca.pem}
                    - {key: cert.pem, path: coordinator-1/cert.pem}
                    - {key: key.pem, path: coordinator-1/key.pem}
              - secret:
                  name: "coordinator-2"
                  items:
                    - {key: ca.pem, path: coordinator-2/ca.pem}
                    - {key: cert.pem, path: coordinator-2/cert.pem}
                    - {key: key.pem, path: coordinator-2/key.pem}
              - secret:
                  name: "coordinator-3"
                  items:
                    - {key: ca.pem, path: coordinator-3/ca.pem}
                    - {key: cert.pem, path: coordinator-3/cert.pem}
                    - {key: key.pem, path: coordinator-3/key.pem}
              # The issuers renew all certificates. Identities of 0.1.0 have none, of which replicas warn.
              - secret:
                  name: "coordinator-1"
                  optional: true
                  items:
                    - {key: issuer.pem, path: coordinator-1/issuer.pem}
                    - {key: issuer.key, path: coordinator-1/issuer.key}
              - secret:
                  name: "coordinator-2"
                  optional: true
                  items:
                    - {key: issuer.pem, path: coordinator-2/issuer.pem}
                    - {key: issuer.key, path: coordinator-2/issuer.key}
              - secret:
                  name: "coordinator-3"
                  optional: true
                  items:
                    - {key: issuer.pem, path: coordinator-3/issuer.pem}
                    - {key: issuer.key, path: coordinator-3/issuer.key}
  # The log is the state of the federation, so it is deleted only manually.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 10Gi
