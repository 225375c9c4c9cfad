# Two members with a GPU each that greet and end: `kubectl apply -f examples/greet.yaml`, or `tidewater submit -f`.
apiVersion: tidewater.dev/v1
kind: Workload
metadata:
  name: greet
  labels: {team: research}
spec:
  batch:
    image: busybox
    command: [sh, -c, 'echo "hello from rank $RANK"']
    groups:
    - {count: 2, cpu: 1, memory: 64Mi, gpus: 1}
