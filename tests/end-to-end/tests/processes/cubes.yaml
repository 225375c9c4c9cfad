# A job for KubeRay by an author who doesn't know Tidewater. `kubectl apply -f` accepts it
# unchanged.
# Its program is in a ConfigMap.
apiVersion: ray.io/v1
kind: RayJob
metadata:
  name: cubes
  namespace: default
  labels:
    team: research
spec:
  entrypoint: python3 /opt/program/cubes.py
  backoffLimit: 2
  shutdownAfterJobFinishes: true
  ttlSecondsAfterFinished: 1
  rayClusterSpec:
    rayVersion: "2.52.1"
    headGroupSpec:
      rayStartParams:
        dashboard-host: 0.0.0.0
      template:
        spec:
          containers:
          - name: ray-head
            image: localhost/tidewater-ray:2.52.1
            ports:
            - {name: gcs, containerPort: 6379}
            - {name: dashboard, containerPort: 8265}
            - {name: client, containerPort: 10001}
            resources:
              requests: {cpu: 700m, memory: 3Gi}
              limits: {cpu: 700m, memory: 3Gi}
            env: &patient
            # Otherwise Ray kills its worker processes while a busy machine still starts them, and
            # repeats that forever.
            - {name: RAY_worker_register_timeout_seconds, value: "600"}
            volumeMounts:
            - {name: program, mountPath: /opt/program}
          volumes:
          - name: program
            configMap: {name: cubes}
    workerGroupSpecs:
    - groupName: small-group
      replicas: 2
      minReplicas: 1
      maxReplicas: 5
      rayStartParams: {}
      template:
        spec:
          containers:
          - name: ray-worker
            image: localhost/tidewater-ray:2.52.1
            resources:
              requests: {cpu: 400m, memory: 2Gi}
              limits: {cpu: 400m, memory: 2Gi}
            env: *patient
