# The kinds and forms that `examples/` lacks. `objects/` has what the agent creates for these and for the examples.
apiVersion: tidewater.dev/v1
kind: Workload
metadata: {name: batch-groups}
spec:
  env: {PRICE: "$(RANK) $HOME"}
  volumes: [{claim: data, mountPath: /data}]
  batch:
    image: train
    command: [python, train.py, --cost=$5]
    groups:
      - {name: train, count: 2, cpu: 8, memory: 64Gi, gpus: 8}
      - {name: eval, count: 2, cpu: 500m, memory: 1Gi}
  podTemplate:
    metadata: {labels: {team: vision}}
    spec:
      serviceAccountName: own
      hostNetwork: true
      tolerations: [{key: dedicated, operator: Exists}]
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: In, values: [fast]}]}]
      initContainers: [{name: fetch, image: fetch, command: [fetch], resources: {requests: {cpu: 1, memory: 1Gi}}}]
      containers:
        - {name: main, env: [{name: OWN, value: own}]}
        - {name: beside, image: beside, command: [serve], resources: {requests: {cpu: 1, memory: 1Gi}}}
---
apiVersion: tidewater.dev/v1
kind: Workload
metadata: {name: ray-packages}
spec:
  code: sha256:0000000000000000000000000000000000000000000000000000000000000000
  ray:
    image: rayproject/ray:2.53.0
    entrypoint: python train.py && echo "$DONE"
    head: {cpu: 2, memory: 8Gi}
    workers: [{name: train, count: 2, cpu: 1500m, memory: 4Gi, gpus: 1}]
    job: {runtimeEnv: '{"working_dir": "gcs://w.zip"}', entrypointResources: '{"licence": 1}'}
  podTemplate: {spec: {imagePullSecrets: [{name: registry}], nodeSelector: {disk: fast}}}
---
apiVersion: tidewater.dev/v1
kind: Workload
metadata: {name: spark-jar}
spec:
  spark:
    image: spark
    main: etl.jar
    class: Etl
    conf:
      spark.kubernetes.driver.label.team: etl
      spark.kubernetes.executor.volumes.emptyDir.shm.mount.path: /dev/shm
    driver: {cpu: 1, memory: 2Gi}
    executors: {name: crunch, count: 2, cpu: 2, memory: 16Gi, gpus: 1}
  podTemplate: {spec: {serviceAccountName: etl}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {rate: "0.1"}
---
apiVersion: v1
kind: Service
metadata: {name: ranks}
spec: {clusterIP: None, selector: {job-name: job-ranks}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: job-ranks}
spec:
  completionMode: Indexed
  completions: 2
  parallelism: 2
  template:
    spec:
      subdomain: ranks
      restartPolicy: Never
      priorityClassName: urgent
      containers:
        - {name: main, image: train, command: [run], envFrom: [{configMapRef: {name: settings}}], resources: {limits: {nvidia.com/gpu: 1}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: job-indexes}
spec:
  completionMode: Indexed
  completions: 9
  parallelism: 2
  backoffLimitPerIndex: 1
  ttlSecondsAfterFinished: 60
  template: {spec: {restartPolicy: Never, containers: [{name: main, image: train, command: [run]}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: job-queue}
spec:
  parallelism: 2
  template: {spec: {restartPolicy: OnFailure, containers: [{name: main, image: train, command: [run]}]}}
---
apiVersion: ray.io/v1
kind: RayJob
metadata: {name: ray-job}
spec:
  entrypoint: python train.py
  rayClusterSpec:
    headGroupSpec:
      headService: {metadata: {name: own-head}}
      template: {spec: {containers: [{name: head, image: ray}]}}
    workerGroupSpecs:
      - {groupName: spare, replicas: 0, maxReplicas: 4, template: {spec: {containers: [{name: spare, image: ray}]}}}
      - groupName: train
        replicas: 1
        numOfHosts: 2
        template: {spec: {containers: [{name: worker, image: ray, resources: {limits: {nvidia.com/gpu: 4}}}]}}
---
apiVersion: ray.io/v1
kind: RayJob
metadata: {name: ray-job-submitter}
spec:
  entrypoint: python train.py
  jobId: own
  submitterPodTemplate: {spec: {containers: [{name: submit, image: ray, command: [submit]}]}}
  rayClusterSpec: {headGroupSpec: {template: {spec: {containers: [{name: head, image: ray}]}}}}
---
apiVersion: ray.io/v1
kind: RayJob
metadata: {name: ray-job-interactive}
spec:
  submissionMode: InteractiveMode
  rayClusterSpec: {headGroupSpec: {template: {spec: {containers: [{name: head, image: ray, command: [own]}]}}}}
---
apiVersion: ray.io/v1
kind: RayCluster
metadata: {name: ray-cluster}
spec:
  headGroupSpec: {template: {spec: {containers: [{name: head, image: ray}]}}}
  workerGroupSpecs: [{groupName: train, replicas: 2, template: {spec: {containers: [{name: worker, image: ray}]}}}]
---
apiVersion: sparkoperator.k8s.io/v1beta2
kind: SparkApplication
metadata: {name: spark-application}
spec:
  type: Python
  sparkVersion: 4.0.1
  image: spark
  mainApplicationFile: local:///pi.py
  dynamicAllocation: {enabled: true, minExecutors: 2, maxExecutors: 5}
  driver: {cores: 1, memory: 1g, serviceAccount: etl, podName: own-driver, terminationGracePeriodSeconds: 9}
  executor:
    cores: 2
    memory: 2g
    gpu: {name: nvidia.com/gpu, quantity: 1}
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: In, values: [fast]}]}]
---
apiVersion: sparkoperator.k8s.io/v1beta2
kind: SparkApplication
metadata: {name: spark-submit, annotations: {tidewater.dev/spark-submit: "true"}}
spec:
  type: Scala
  sparkVersion: 4.0.1
  image: spark
  mainApplicationFile: local:///pi.jar
  sparkConf: {spark.app.id: spark-1, spark.executor.instances: "2"}
  driver:
    template:
      spec:
        containers: [{name: spark-kubernetes-driver, image: spark, args: [driver, --properties-file, /own, local:///pi.jar]}]
  executor: {}
---
apiVersion: v1
kind: Pod
metadata: {name: pod}
spec: {restartPolicy: Never, containers: [{name: main, image: train, command: [run], resources: {limits: {nvidia.com/gpu: 1}}}]}
---
apiVersion: kubeflow.org/v2beta1
kind: MPIJob
metadata: {name: mpi-job}
spec:
  mpiReplicaSpecs:
    Launcher: {replicas: 1, template: {spec: {containers: [{name: launcher, image: mpi, command: [mpirun]}]}}}
    Worker: {replicas: 2, template: {spec: {containers: [{name: worker, image: mpi}]}}}
---
apiVersion: trainer.kubeflow.org/v1alpha1
kind: TrainingRuntime
metadata: {name: torch}
spec:
  mlPolicy: {numNodes: 1, torch: {}}
  template:
    spec:
      replicatedJobs:
        - name: node
          template:
            metadata: {labels: {trainer.kubeflow.org/trainjob-ancestor-step: trainer}}
            spec: {template: {spec: {containers: [{name: node, image: torch, env: [{name: KEPT, value: kept}]}]}}}
---
apiVersion: trainer.kubeflow.org/v1alpha1
kind: TrainJob
metadata: {name: train-job}
spec:
  runtimeRef: {kind: TrainingRuntime, name: torch}
  trainer:
    numNodes: 2
    command: [torchrun, train.py]
    env: [{name: RATE, value: "0.1"}]
    resourcesPerNode: {limits: {nvidia.com/gpu: 2}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: stateful-set}
spec:
  replicas: 2
  serviceName: stateful-set
  selector: {matchLabels: {app: stateful}}
  volumeClaimTemplates: [{metadata: {name: cache}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  template:
    metadata: {labels: {app: stateful}}
    spec: {containers: [{name: main, image: serve, command: [serve], volumeMounts: [{name: cache, mountPath: /cache}]}]}
---
apiVersion: leaderworkerset.x-k8s.io/v1
kind: LeaderWorkerSet
metadata: {name: leader-worker-set}
spec:
  replicas: 2
  leaderWorkerTemplate:
    size: 2
    leaderTemplate: {spec: {containers: [{name: leader, image: serve, command: [lead]}]}}
    workerTemplate: {spec: {containers: [{name: worker, image: serve, command: [work]}]}}
