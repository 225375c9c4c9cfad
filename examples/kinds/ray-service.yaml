# A Ray Serve application, whose code comes along in a ConfigMap.
apiVersion: ray.io/v1
kind: RayService
metadata: {name: greeter}
spec:
  serveConfigV2: |
    applications:
      - {name: greeter, import_path: "greeter:app", args: {name: world}}
  rayClusterDeletionDelaySeconds: 5
  rayClusterConfig:
    headGroupSpec:
      rayStartParams: {object-store-memory: "100000000"}
      template:
        spec:
          containers:
            - name: ray
              image: rayproject/ray:2.52.1
              env: [{name: PYTHONPATH, value: /code}, {name: GREETING, value: Hello}]
              # KubeRay deploys the application through the dashboard, and exposes only the listed ports.
              ports:
                - {name: gcs-server, containerPort: 6379}
                - {name: dashboard, containerPort: 8265}
                - {name: serve, containerPort: 8000}
              resources: {requests: {cpu: 500m, memory: 3Gi}}
              volumeMounts: [{name: code, mountPath: /code}]
          volumes: [{name: code, configMap: {name: greeter}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: greeter}
data:
  greeter.py: |
    import os

    from ray import serve

    @serve.deployment(ray_actor_options={"num_cpus": 0})
    class Greeter:
        def __init__(self, name):
            self.name = name

        def __call__(self, request):
            return f"{os.environ['GREETING']}, {self.name}"

    def app(args):
        return Greeter.bind(args["name"])
