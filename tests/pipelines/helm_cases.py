"""Helm, with its records in ConfigMaps."""

import json
import os
import tempfile
from pathlib import Path

from lifecycle import FAILS
from server import LABEL, TIMEOUT, command, get, job, kubectl, options, run_cases, until

os.environ["HELM_DRIVER"] = "configmap"
WAIT = ["--wait", "--wait-for-jobs", f"--timeout={TIMEOUT - 10}s"]


def helm(*words, **more):
    return command("helm", "--kubeconfig", options.kubeconfig, *words, **more)


def chart(name, script):
    """Writes a chart whose Job has a new name in each revision, because Jobs are immutable."""
    folder = Path(tempfile.mkdtemp(dir=Path.home()))
    work = job(name, script)
    work["metadata"]["name"] += "-r{{ .Release.Revision }}"
    work["spec"]["template"]["spec"]["containers"][0]["envFrom"] = [{"configMapRef": {"name": name}}]
    settings = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "labels": {LABEL: name}},
        "data": {"WORD": "{{ .Values.word }}"},
    }
    (folder / "templates").mkdir()
    (folder / "Chart.yaml").write_text("{apiVersion: v2, name: greeting, version: 1.0.0}")
    (folder / "values.yaml").write_text("word: first")
    for each in [work, settings]:
        (folder / f"templates/{each['kind']}.yaml").write_text(json.dumps(each, indent=1))
    return str(folder)


def history(name):
    return [revision["status"] for revision in json.loads(helm("history", name, "--output=json"))]


def names(name):
    return sorted(each["metadata"]["name"] for each in get("jobs,configmaps", f"--selector={LABEL}={name}")["items"])


def release_is_installed_upgraded_and_uninstalled(name):
    folder = chart(name, "echo word $WORD")
    helm("install", name, folder, *WAIT)
    assert get("job", f"{name}-r1")["status"]["succeeded"] == 1
    assert kubectl("logs", f"job/{name}-r1") == "word first\n"

    helm("upgrade", name, folder, "--set=word=second", *WAIT)
    assert kubectl("logs", f"job/{name}-r2") == "word second\n"
    assert history(name) == ["superseded", "deployed"]
    assert name in helm("list", "--short").split()
    until("the deletion of the first Job", lambda: names(name) == [name, f"{name}-r2"])

    helm("uninstall", name, "--wait")
    assert names(name) == []
    assert not get("configmaps", f"--selector=owner=helm,name={name}")["items"]


def failed_job_fails_the_release(name):
    error = helm("install", name, chart(name, FAILS), *WAIT, code=1)
    assert f"{name}-r1" in error and "Failed" in error, error
    assert history(name) == ["failed"]
    helm("uninstall", name, "--wait")


run_cases(
    {case.__name__: case for case in [release_is_installed_upgraded_and_uninstalled, failed_job_fails_the_release]}
)
