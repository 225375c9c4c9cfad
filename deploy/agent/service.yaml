# Generated from deploy/chart by deploy/generate. Do not edit.
# The agent's address for the cluster's nodes, the guards of workloads with `failover`, and pods that fetch code.
apiVersion: v1
kind: Service
metadata:
  name: agent
  labels:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
spec:
  selector:
    app.kubernetes.io/name: tidewater
    app.kubernetes.io/component: agent
  ports:
    - name: nodes
      port: 7700
      targetPort: nodes
      protocol: UDP
    - name: guards
      port: 7710
      targetPort: guards
      protocol: TCP
