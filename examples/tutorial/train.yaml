apiVersion: tidewater.dev/v1
kind: Workload
metadata: {name: train}
spec:
  pool: research
  batch:
    command: [python3, train.py]
    groups:
    - {count: 6, cpu: 8, memory: 16Gi, gpus: 8, gpu: [H100]}
