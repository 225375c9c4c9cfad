# Generated from deploy/chart by deploy/generate. Do not edit.
# DNS names of the replicas. They exist before the replicas are ready, because these must connect to
# each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: coordinators
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
  ports:
    - name: quic
      port: 7600
      targetPort: quic
      protocol: UDP
---
# The API and the web pages. network.yaml limits who can connect.
apiVersion: v1
kind: Service
metadata:
  name: tidewater
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
    tidewater.dev/serves: api
spec:
  selector:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
  ports:
    - name: http
      port: 7700
      targetPort: http
    - name: metrics
      port: 7701
      targetPort: probes
