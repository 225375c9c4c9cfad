"""A server under test, and the record of what its clients have seen."""

import json
import os
import re
import subprocess
from collections.abc import Callable
from typing import Any

from kubernetes import client, config

Json = dict[str, Any]

GROUP, VERSION = "tidewater.dev", "v1"
ROOT = f"/apis/{GROUP}/{VERSION}"
APPLY, MERGE, JSON_PATCH = "application/apply-patch+yaml", "application/merge-patch+json", "application/json-patch+json"


def workload(name: str, labels: dict[str, str] | None = None, **spec: Any) -> Json:
    """Returns a workload that stays queued, so that only its client changes it."""
    batch = {"command": ["true"], "groups": [{"cpu": 1, "memory": "1024Mi"}]}
    return {
        "apiVersion": f"{GROUP}/{VERSION}",
        "kind": "Workload",
        "metadata": {"name": name} | ({"labels": labels} if labels else {}),
        "spec": {"batch": batch, "placement": {"regions": {"require": ["nowhere"]}}} | spec,
    }


def pool(name: str, labels: dict[str, str] | None = None, **spec: Any) -> Json:
    return workload(name, labels) | {"kind": "ResourcePool", "spec": {"order": "submitted"} | spec}


def owned(tree: Json, path: str = "") -> list[str]:
    """Returns the leaves of a manager's fields."""
    fields = [(f"{path}.{key[2:]}", child) for key, child in tree.items() if key != "."]
    return sorted(leaf for at, child in fields for leaf in owned(child, at) or [at])


def comparable(value: Any) -> Any:
    """Removes what differs between any two servers, and the status, which nobody writes for the CRD."""
    if isinstance(value, list):
        return [comparable(item) for item in value]
    if not isinstance(value, dict):
        return value
    if value.get("kind") == "Status":
        details = value.get("details", {})
        return [value["status"], value.get("reason"), details.get("name"), details.get("group")]
    result = {key: comparable(field) for key, field in value.items() if key != "status" and field != ""}
    for key in result.keys() & {"uid", "resourceVersion", "creationTimestamp", "continue"}:
        result[key] = "set"
    if "managedFields" in value:
        managers = value["managedFields"]
        result["managedFields"] = sorted([one["manager"], one["operation"], owned(one["fieldsV1"])] for one in managers)
    return result


class Server:
    """One case's view of a server: its own namespace, and everything that it has observed there."""

    def __init__(self, kubeconfig: str, namespace: str) -> None:
        self.kubeconfig, self.namespace = kubeconfig, namespace
        self.client = config.new_client_from_config(kubeconfig)
        self.objects = client.CustomObjectsApi(self.client)
        self.workloads = f"{ROOT}/namespaces/{namespace}/workloads"
        self.observed: list[tuple[str, Any]] = []

    def observe(self, what: str, value: Any) -> None:
        self.observed.append((what, comparable(value)))

    def send(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> tuple[int, str]:
        """Sends a request through the Python client's connections, with its headers."""
        settings = self.client.configuration
        token = {auth["key"]: auth["value"] for auth in settings.auth_settings().values()}
        all_headers = self.client.default_headers | token | {"Content-Type": "application/json"} | (headers or {})
        data = None if body is None else json.dumps(body)
        response = self.client.rest_client.pool_manager.request(
            method, settings.host + path, body=data, headers=all_headers
        )
        return response.status, response.data.decode()

    def request(self, method: str, path: str, body: Any = None, content_type: str = "application/json") -> Json:
        """Sends a request, and observes its status code and response."""
        code, text = self.send(method, path, body, {"Content-Type": content_type})
        response: Json = json.loads(text)
        self.observe(f"{method} {re.sub(r'(Version|continue)=[^&]+', 'N', path)}", [code, response])
        return response

    def call(self, method: Callable[..., Json], *arguments: Any, **options: Any) -> Json:
        """Calls a method of the Python client for workloads, and observes its result or error."""
        try:
            result = method(GROUP, VERSION, self.namespace, "workloads", *arguments, **options)
        except client.ApiException as error:
            result = json.loads(error.body)
        self.observe(method.__name__, result)
        return result

    def command(self, line: str) -> list[str]:
        return [os.environ["KUBECTL"], "--kubeconfig", self.kubeconfig, "-n", self.namespace, *line.split()]

    def kubectl(self, line: str, stdin: Json | None = None, shows: str = r"(?s).*", editor: str = "") -> None:
        """Runs kubectl, and observes its exit code and the parts of its output that `shows` matches."""
        environment = os.environ | {"KUBE_EDITOR": editor}

        def run(words: str) -> subprocess.CompletedProcess[str]:
            text = json.dumps(stdin)
            return subprocess.run(
                self.command(words), input=text, text=True, capture_output=True, env=environment, timeout=100
            )

        # `diff` reads an object twice, and would also show that the planner has changed its status in between.
        for _ in range(20):
            before = run("get -o json -f -").stdout if line.startswith("diff") else None
            done = run(line)
            if before is None or before == run("get -o json -f -").stdout:
                break
        else:
            raise AssertionError(f"kubectl {line}: the object keeps changing")
        # Tidewater warns that no cluster can run the workload.
        errors = re.sub(r"(?m)^Warning: .*cluster.*\n", "", done.stderr)
        if line.endswith("-o json") and done.returncode == 0:
            self.observe(line, json.loads(done.stdout))
        else:
            found = re.findall(shows, done.stdout + errors)
            assert found, f"kubectl {line} has printed nothing like {shows}: {done.stdout}{errors}"
            self.observe(line, [done.returncode, found])
