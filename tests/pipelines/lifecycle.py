"""What a user relies on with every tool that runs a job and waits for its end."""

import functools
import signal
import time

from server import CLUSTER, apply, command, get, job, kubectl, options, pods, until

# The shell computes what is asserted, because tools also print the scripts.
SUCCEEDS = "echo answer $((6 * 7))"
FAILS = "echo fault $((6 * 7)); exit 3"
# Runs until `release`, so that no case depends on the speed of the machine.
HELD = f"trap 'exit 143' TERM; echo begun $((6 * 7)); until [ -e /tmp/go ]; do sleep 0.2; done; {SUCCEEDS}"
# Long enough for each tool to poll a few times.
OBSERVATION = 5


class Tool:
    """A way to run a job."""

    answer = "answer 42"
    fault = "fault 42"
    # The number of pods that run before a case disturbs the job.
    size = 1

    def start(self, name, script):
        """Returns a `Client` that runs one of the scripts, in pods with the case's label."""
        raise NotImplementedError

    def interrupt(self, name, client):
        """Stops the job as the tool's user does."""
        client.signal(signal.SIGINT)

    def has_succeeded(self, client):
        """Waits for the tool's verdict."""
        return client.exit_code() == 0

    def log(self, name, client):
        """Returns the job's output, from where the tool's user reads it."""
        return client.output()


def release(pod):
    container = pod["spec"]["containers"][0]["name"]
    # The container may end before `touch` is seen to exit. If the file is missing, the case fails later.
    kubectl("exec", pod["metadata"]["name"], "-c", container, "--", "touch", "/tmp/go", at=CLUSTER, code=None)


def running(name, at=CLUSTER):
    alive = [pod for pod in pods(name, at) if "deletionTimestamp" not in pod["metadata"]]
    return [pod for pod in alive if pod["status"]["phase"] == "Running"]


def until_running(tool, name, client):
    client.until("the job's start", lambda: len(running(name)) >= tool.size)
    return client.until("a running pod", lambda: running(name, options.kubeconfig))[0]


def until_stopped(name):
    until("the end of the job's containers", lambda: all(has_ended(pod) for pod in pods(name, CLUSTER)))


def has_ended(pod):
    return pod["status"]["phase"] in ("Succeeded", "Failed")


def fill_fleet(name, priority):
    """Takes all CPUs, and returns a function that frees them."""
    cpu = get("nodes", at=CLUSTER)["items"][0]["status"]["allocatable"]["cpu"]
    millis = int(cpu[:-1]) if cpu.endswith("m") else int(cpu) * 1000
    filler = job(f"{name}-filler", HELD, {"cpu": f"{millis - 50}m", "memory": "64Mi"})
    filler["metadata"]["annotations"] = {"tidewater.dev/priority": str(priority)}
    apply(filler)
    pod = until("the start of the job that fills the fleet", lambda: running(f"{name}-filler"))[0]
    return lambda: release(pod)


def keeps_waiting(name, client):
    pod = client.until("a pending pod", lambda: [pod for pod in pods(name) if pod["status"]["phase"] == "Pending"])[0]
    time.sleep(OBSERVATION)
    assert client.is_running(), "the client has not waited for its job"
    assert not running(name), "the job runs on a full fleet"
    return pod


def succeeds(tool, name):
    with tool.start(name, SUCCEEDS) as client:
        assert tool.has_succeeded(client)
        assert tool.answer in tool.log(name, client)


def fails(tool, name):
    with tool.start(name, FAILS) as client:
        assert not tool.has_succeeded(client)
        assert tool.fault in tool.log(name, client)


def stops_when_interrupted(tool, name):
    with tool.start(name, HELD) as client:
        until_running(tool, name, client)
        tool.interrupt(name, client)
        assert not tool.has_succeeded(client)
        until_stopped(name)


def fails_when_cancelled(tool, name):
    with tool.start(name, HELD) as client:
        pod = until_running(tool, name, client)["metadata"]
        # A submitted Pod is a workload of the same name.
        workload = pod["labels"].get("tidewater.dev/workload", pod["name"])
        command("env", f"TIDEWATER_KUBECONFIG={options.kubeconfig}", "tidewater", "cancel", workload)
        assert not tool.has_succeeded(client)
        until_stopped(name)


def waits_on_a_full_fleet(tool, name):
    free = fill_fleet(name, priority=0)
    with tool.start(name, SUCCEEDS) as client:
        pod = keeps_waiting(name, client)
        about_pod = f"--field-selector=involvedObject.name={pod['metadata']['name']}"
        client.until("an event that names the lack", lambda: "cpu" in kubectl("get", "events", about_pod).lower())
        free()
        assert tool.has_succeeded(client)
        assert tool.answer in tool.log(name, client)


def succeeds_after_preemption(tool, name):
    with tool.start(name, HELD) as client:
        until_running(tool, name, client)
        free = fill_fleet(name, priority=10)
        keeps_waiting(name, client)
        free()
        until_running(tool, name, client)
        for pod in running(name):
            release(pod)
        assert tool.has_succeeded(client)


def cases_of(title, tool):
    cases = [succeeds, fails, stops_when_interrupted]
    if options.member:
        cases += [fails_when_cancelled, waits_on_a_full_fleet, succeeds_after_preemption]
    return {f"{title}_{case.__name__}": functools.partial(case, tool) for case in cases}
