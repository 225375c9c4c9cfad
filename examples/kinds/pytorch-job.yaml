# Trains on two pods through Kubeflow's training operator. It needs the ConfigMap of ../torch-resume.yaml:
#   kubectl create configmap torch-train --from-file=examples/torch_train.py    (in each cluster)
apiVersion: kubeflow.org/v1
kind: PyTorchJob
metadata: {name: pytorch-train}
spec:
  runPolicy: {backoffLimit: 3}
  pytorchReplicaSpecs:
    Master:
      replicas: 1
      template: &template
        spec:
          containers:
            - name: pytorch
              image: pytorch/pytorch
              command: [python, /code/torch_train.py]
              resources: {requests: {cpu: 500m, memory: 1Gi}}
              volumeMounts: [{name: code, mountPath: /code}]
          volumes: [{name: code, configMap: {name: torch-train}}]
    Worker:
      replicas: 1
      template: *template
