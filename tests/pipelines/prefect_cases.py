"""Prefect's block `KubernetesJob`, which needs no Prefect server."""

from lifecycle import Tool, cases_of
from prefect_kubernetes.credentials import KubernetesClusterConfig, KubernetesCredentials
from prefect_kubernetes.jobs import KubernetesJob
from server import job, kubectl, options, run_cases

from client import Client


def execute(name, script):
    credentials = KubernetesCredentials(cluster_config=KubernetesClusterConfig.from_file(options.kubeconfig))
    run = KubernetesJob(v1_job=job(name, script), credentials=credentials, interval_seconds=1).trigger()
    run.wait_for_completion(print_func=print)
    print("result:", run.fetch_result())


class Block(Tool):
    def start(self, name, script):
        return Client(execute, name, script)

    def interrupt(self, name, client):
        # The block itself leaves the Job behind.
        kubectl("delete", "job", name)


run_cases(cases_of("job", Block()))
