# A sample for volcano.yaml.
apiVersion: batch.volcano.sh/v1alpha1
kind: Job
metadata: {name: parameters}
spec:
  plugins: {svc: []}
  tasks:
    - name: server
      replicas: 1
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: main
              image: busybox
              command: [sleep, "30"]
              resources: {requests: {cpu: 1, memory: 1Gi}}
    - name: worker
      replicas: 2
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: main
              image: busybox
              command: [sleep, "30"]
              resources: {requests: {cpu: 1, memory: 1Gi}, limits: {nvidia.com/gpu: 1}}
