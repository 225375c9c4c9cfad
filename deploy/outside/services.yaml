# Generated from deploy/chart by deploy/generate. Do not edit.
apiVersion: v1
kind: Service
metadata:
  name: coordinator-1-outside
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: coordinator-1
  ports:
    - name: quic
      port: 7600
      targetPort: quic
      protocol: UDP
---
apiVersion: v1
kind: Service
metadata:
  name: coordinator-2-outside
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: coordinator-2
  ports:
    - name: quic
      port: 7600
      targetPort: quic
      protocol: UDP
---
apiVersion: v1
kind: Service
metadata:
  name: coordinator-3-outside
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: coordinator
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: coordinator-3
  ports:
    - name: quic
      port: 7600
      targetPort: quic
      protocol: UDP
