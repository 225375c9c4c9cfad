"""kubectl's commands for pods, ConfigMaps and Jobs."""

import json
import re

from lifecycle import FAILS, HELD, SUCCEEDS, Tool, cases_of, running, until_stopped
from server import LABEL, REQUESTS, TIMEOUT, apply, get, job, kubectl, options, pods, run_cases, until

from client import Client

WAIT = f"--timeout={TIMEOUT - 10}s"


def run(name, script, *flags):
    resources = [{"op": "add", "path": "/spec/containers/0/resources", "value": {"requests": REQUESTS}}]
    words = ["run", name, "--restart=Never", f"--image={options.image}", "--image-pull-policy=Never"]
    words += [f"--labels={LABEL}={name}", "--override-type=json", f"--overrides={json.dumps(resources)}"]
    return [*words, f"--pod-running-timeout={TIMEOUT}s", *flags, "--command", "--", "sh", "-c", script]


def until_phase(name, phase):
    kubectl("wait", f"pod/{name}", f"--for=jsonpath={{.status.phase}}={phase}", WAIT)


class Attached(Tool):
    def start(self, name, script):
        return Client.program("kubectl", "--kubeconfig", options.kubeconfig, *run(name, script, "--attach"))

    def interrupt(self, name, client):
        kubectl("delete", "pod", name)

    def log(self, name, client):
        # An attachment misses what was printed before it.
        return kubectl("logs", name)


def pod_is_logged_labelled_and_deleted(name):
    kubectl(*run(name, FAILS))
    until_phase(name, "Failed")
    [status] = get("pod", name)["status"]["containerStatuses"]
    assert (status["name"], status["image"], status["state"]["terminated"]["exitCode"]) == (name, options.image, 3)
    assert kubectl("logs", name, "-c", name) == "fault 42\n"
    stamped = kubectl("logs", name, "--timestamps")
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}(Z|[+-]\d\d:\d\d) fault 42\n", stamped), stamped
    assert "other" in kubectl("logs", name, "-c", "other", code=1)

    kubectl("label", "pod", name, f"seen={name}")
    assert kubectl("get", "pods", f"--selector=seen={name}", "--output=name") == f"pod/{name}\n"
    kubectl("delete", "pod", name)
    assert "NotFound" in kubectl("get", "pod", name, code=1)


def interactive_pod_reads_input_and_is_removed(name):
    output = kubectl(*run(name, "read number; echo answer $((number * 7))", "--rm", "-i"), stdin="6\n")
    assert "answer 42" in output, output
    until("the deletion of the pod", lambda: not pods(name))


def job_that_reads(name):
    work = job(name, "cat /settings/word")
    spec = work["spec"]["template"]["spec"]
    spec["volumes"] = [{"name": "settings", "configMap": {"name": name}}]
    spec["containers"][0]["volumeMounts"] = [{"name": "settings", "mountPath": "/settings"}]
    return work


def log_of_job(name):
    kubectl("wait", f"job/{name}", "--for=condition=Complete", WAIT)
    return kubectl("logs", f"job/{name}", "-c", "work").strip()


def job_reads_an_earlier_config_map(name):
    kubectl("create", "configmap", name, "--from-literal=word=earlier")
    kubectl("label", "configmap", name, f"{LABEL}={name}")
    assert get("configmap", name)["data"] == {"word": "earlier"}
    apply(job_that_reads(name))
    assert log_of_job(name) == "earlier"
    kubectl("delete", "configmap", name)
    assert "NotFound" in kubectl("get", "configmap", name, code=1)


def job_reads_a_later_config_map(name):
    metadata = {"name": name, "labels": {LABEL: name}}
    apply(
        job_that_reads(name), {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"word": "later"}}
    )
    assert log_of_job(name) == "later"


def pods_of_a_job_match_its_selector(name):
    apply(job(name, SUCCEEDS))
    assert log_of_job(name) == "answer 42"
    work = get("job", name)
    uid = work["metadata"]["uid"]
    assert work["spec"]["template"]["metadata"]["labels"]["controller-uid"] == uid
    own = ",".join(f"{key}={value}" for key, value in work["spec"]["selector"]["matchLabels"].items())
    for selector in [own, f"controller-uid={uid}", f"batch.kubernetes.io/controller-uid={uid}", f"job-name={name}"]:
        [pod] = get("pods", f"--selector={selector}")["items"]
        assert pod["metadata"]["labels"][LABEL] == name
        assert [(each["name"], each["image"]) for each in pod["spec"]["containers"]] == [("work", options.image)]


def finalizer_keeps_the_job_but_not_its_containers(name):
    work = job(name, HELD)
    work["metadata"]["finalizers"] = ["example.org/keep"]
    apply(work)
    until("the job's start", lambda: running(name))
    # With the default, Kubernetes would delete the pods only after the Job.
    kubectl("delete", "job", name, "--cascade=foreground", "--wait=false")
    until_stopped(name)
    until("the last finalizer", lambda: get("job", name)["metadata"]["finalizers"] == ["example.org/keep"])
    assert get("job", name)["metadata"]["deletionTimestamp"]
    kubectl("patch", "job", name, "--type=merge", '--patch={"metadata": {"finalizers": null}}')
    until("the deletion of the Job", lambda: not kubectl("get", "job", name, "--ignore-not-found"))


def parallelism_of_zero_stops_the_containers(name):
    apply(job(name, HELD))
    until("the job's start", lambda: running(name))
    kubectl("patch", "job", name, '--patch={"spec": {"parallelism": 0}}')
    until_stopped(name)
    until("no active pod", lambda: not get("job", name)["status"].get("active"))
    assert not get("job", name)["status"].get("succeeded")


COMMANDS = [
    pod_is_logged_labelled_and_deleted,
    interactive_pod_reads_input_and_is_removed,
    job_reads_an_earlier_config_map,
    job_reads_a_later_config_map,
    pods_of_a_job_match_its_selector,
    finalizer_keeps_the_job_but_not_its_containers,
    parallelism_of_zero_stops_the_containers,
]
run_cases({case.__name__: case for case in COMMANDS} | cases_of("run", Attached()))
