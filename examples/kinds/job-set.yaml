# The same training as pytorch-job.yaml, through the JobSet controller.
apiVersion: jobset.x-k8s.io/v1alpha2
kind: JobSet
metadata: {name: set-train}
spec:
  replicatedJobs:
    - name: ranks
      template:
        spec:
          parallelism: 2
          completions: 2
          template:
            spec:
              containers:
                - name: main
                  image: pytorch/pytorch
                  command: [sh, -c, "RANK=$JOB_COMPLETION_INDEX exec python /code/torch_train.py"]
                  env:
                    - {name: MASTER_ADDR, value: set-train-ranks-0-0.set-train}
                    - {name: MASTER_PORT, value: "29500"}
                    - {name: WORLD_SIZE, value: "2"}
                  resources: {requests: {cpu: 500m, memory: 1Gi}}
                  volumeMounts: [{name: code, mountPath: /code}]
              volumes: [{name: code, configMap: {name: torch-train}}]
