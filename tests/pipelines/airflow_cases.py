"""Airflow's Job, Pod and Spark operators. They run without a scheduler or a database."""

import json
import os
import signal
import sys
from types import SimpleNamespace

from airflow.providers.cncf.kubernetes.operators.job import KubernetesJobOperator
from airflow.providers.cncf.kubernetes.operators.pod import KubernetesPodOperator
from airflow.providers.cncf.kubernetes.operators.spark_kubernetes import SparkKubernetesOperator
from kubernetes.client import V1ResourceRequirements
from lifecycle import SUCCEEDS, Tool, cases_of
from server import LABEL, REQUESTS, TIMEOUT, options, pods, run_cases, until
from squares import SETTINGS, SparkTool, arguments_for

from client import Client

CONNECTION = {"conn_type": "kubernetes", "extra": {"xcom_sidecar_container_image": options.image}}
os.environ["AIRFLOW_CONN_KUBERNETES_DEFAULT"] = json.dumps(CONNECTION)
COMMON = {
    "task_id": "task",
    "namespace": "default",
    "config_file": options.kubeconfig,
    "in_cluster": False,
    "startup_timeout_seconds": TIMEOUT,
    "startup_check_interval_seconds": 1,
}


def execute(operator, name):
    """Does what Airflow's task runner does, and prints the task's result."""

    def kill(*_):
        operator.on_kill()
        sys.exit("killed")

    signal.signal(signal.SIGINT, kill)
    instance = SimpleNamespace(
        dag_id="dag", task_id="task", map_index=-1, try_number=1, xcom_push=lambda *_, **__: None
    )
    print("result:", json.dumps(operator.execute({"ti": instance, "run_id": name, "dag": SimpleNamespace()})))


class Operator(Tool):
    def __init__(self, kind, **more):
        self.kind = kind
        self.more = more

    def start(self, name, script):
        operator = self.kind(
            name=name,
            image=options.image,
            image_pull_policy="Never",
            cmds=["sh", "-c", script],
            labels={LABEL: name},
            container_resources=V1ResourceRequirements(requests=REQUESTS),
            **COMMON,
            **self.more,
        )
        return Client(execute, operator, name)


class SparkOperator(SparkTool):
    def start(self, name, script):
        member = {"cores": 1, "coreRequest": "200m", "memory": "512m"}
        spec = {
            "type": "Python",
            "mode": "cluster",
            "sparkVersion": "4.0.1",
            "image": options.spark_image,
            "imagePullPolicy": "Never",
            "mainApplicationFile": arguments_for(script)[0],
            "arguments": arguments_for(script)[1:],
            "sparkConf": SETTINGS,
            "driver": member | {"serviceAccount": "spark", "labels": {LABEL: name}},
            "executor": member | {"instances": 2, "labels": {LABEL: name}},
        }
        application = {
            "apiVersion": "sparkoperator.k8s.io/v1beta2",
            "kind": "SparkApplication",
            "metadata": {"labels": {LABEL: name}},
            "spec": spec,
        }
        return Client(execute, SparkKubernetesOperator(name=name, template_spec=application, **COMMON), name)


def pod_returns_xcom(name):
    script = 'echo "{\\"answer\\": $((6 * 7))}" >/airflow/xcom/return.json'
    with Operator(KubernetesPodOperator, do_xcom_push=True).start(name, script) as client:
        assert client.exit_code() == 0
        assert 'result: {"answer": 42}' in client.output()
        until("the deletion of the pod", lambda: not pods(name))


def kept_pod_is_marked_as_checked(name):
    """Without the label, the task's next try would attach to this pod."""
    with Operator(KubernetesPodOperator, on_finish_action="keep_pod").start(name, SUCCEEDS) as client:
        assert client.exit_code() == 0
        assert [pod["metadata"]["labels"].get("already_checked") for pod in pods(name)] == ["True"]


# The operator lists pods four times without a pause, which is too fast for the Job controller of a busy cluster.
DISCOVERY = {} if options.member else {"discover_pods_retry_number": 10_000}
JOB = Operator(KubernetesJobOperator, wait_until_job_complete=True, job_poll_interval=1, backoff_limit=0, **DISCOVERY)
run_cases(
    cases_of("job", JOB)
    | cases_of("pod", Operator(KubernetesPodOperator))
    | {case.__name__: case for case in [pod_returns_xcom, kept_pod_is_marked_as_checked]}
    | (cases_of("spark", SparkOperator()) if options.spark_image else {})
)
