"""`spark-submit` in cluster mode."""

import os
import re

from lifecycle import cases_of
from server import LABEL, command, kubectl, options, pods, run_cases
from squares import SETTINGS, SparkTool, arguments_for

from client import Client

# Spark takes the credentials and the CA from the kubeconfig, but not the address.
os.environ["KUBECONFIG"] = options.kubeconfig
os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"
# Java doesn't take its home from the environment.
os.environ["SPARK_SUBMIT_OPTS"] = f"-Duser.home={os.environ['HOME']}"
ADDRESS = kubectl("config", "view", "--minify", "--output=jsonpath={.clusters[0].cluster.server}")
SUBMIT = [f"{os.environ['SPARK_HOME']}/bin/spark-submit", "--master", f"k8s://{ADDRESS}"]


def driver_of(name):
    [driver] = [pod for pod in pods(name) if pod["metadata"]["labels"].get("spark-role") == "driver"]
    return driver["metadata"]["name"]


class SparkSubmit(SparkTool):
    def start(self, name, script):
        settings = SETTINGS | {
            "spark.executor.instances": "2",
            "spark.kubernetes.namespace": "default",
            "spark.kubernetes.container.image": options.spark_image,
            "spark.kubernetes.container.image.pullPolicy": "Never",
            "spark.kubernetes.authenticate.driver.serviceAccountName": "spark",
        }
        for role in ["driver", "executor"]:
            settings[f"spark.{role}.memory"] = "512m"
            settings[f"spark.kubernetes.{role}.request.cores"] = "200m"
            settings[f"spark.kubernetes.{role}.label.{LABEL}"] = name
        flags = [word for key, value in settings.items() for word in ["--conf", f"{key}={value}"]]
        return Client.program(*SUBMIT, "--deploy-mode", "cluster", "--name", name, *flags, *arguments_for(script))

    def interrupt(self, name, client):
        command(*SUBMIT, "--kill", f"default:{driver_of(name)}")

    def has_succeeded(self, client):
        """It exits with 0 even if the driver fails, so callers such as Airflow read the last status that it prints."""
        assert client.exit_code() == 0
        phases = re.findall(r"phase: (\w+)", client.output())
        codes = re.findall(r"exit code: (\d+)", client.output())
        assert phases, "it has not seen its driver"
        assert (phases[-1] == "Succeeded") == (codes[-1:] == ["0"]), f"{phases} and the exit codes {codes} disagree"
        return phases[-1] == "Succeeded"

    def log(self, name, client):
        return kubectl("logs", driver_of(name), "--container=spark-kubernetes-driver")


run_cases(cases_of("submit", SparkSubmit()))
