"""Dagster's `execute_k8s_job` and `PipesK8sClient`, each in a job of one op."""

import json
import shlex

import dagster
from dagster_k8s import PipesK8sClient, execute_k8s_job
from lifecycle import Tool, cases_of
from server import LABEL, REQUESTS, job, options, pods, run_cases, until

from client import Client

ACCESS = {"load_incluster_config": False, "kubeconfig_file": options.kubeconfig}


def as_job(context, name, script):
    execute_k8s_job(
        context,
        image=options.image,
        image_pull_policy="Never",
        command=["sh", "-c", script],
        namespace="default",
        labels={LABEL: name},
        resources={"requests": REQUESTS},
        **ACCESS,
    )


def message(method, parameters):
    """Returns a command that prints a message as `dagster-pipes` does, which the image lacks."""
    line = json.dumps({"__dagster_pipes_version": "0.1", "method": method, "params": parameters})
    return f"echo {shlex.quote(line)}"


def as_pod(context, name, script):
    script = f"{message('opened', {'extras': {}})}; {script}; {message('closed', {})}"
    [container] = job(name, script)["spec"]["template"]["spec"]["containers"]
    invocation = PipesK8sClient(poll_interval=1.0, **ACCESS).run(
        context=context,
        namespace="default",
        base_pod_meta={"labels": {LABEL: name}},
        base_pod_spec={"containers": [container]},
    )
    print("messages:", list(invocation.get_custom_messages()))


def execute(launch, name, script):
    @dagster.op
    def step(context: dagster.OpExecutionContext):
        launch(context, name, script)

    @dagster.job
    def pipeline():
        step()

    instance = dagster.DagsterInstance.ephemeral(settings={"telemetry": {"enabled": False}})
    assert pipeline.execute_in_process(instance=instance).success


class Op(Tool):
    def __init__(self, launch):
        self.launch = launch

    def start(self, name, script):
        return Client(execute, self.launch, name, script)


def pipes_returns_every_message(name):
    """The client drops lines whose times it has seen, so a burst needs precise ones."""
    script = "; ".join(message("report_custom_message", {"payload": number}) for number in range(20))
    with Op(as_pod).start(name, script) as client:
        assert client.exit_code() == 0
        assert f"messages: {list(range(20))}" in client.output()
        until("the deletion of the pod", lambda: not pods(name))


run_cases(
    cases_of("job", Op(as_job))
    | cases_of("pipes", Op(as_pod))
    | {"pipes_returns_every_message": pipes_returns_every_message}
)
