"""stern, which follows the logs of a Job's pods."""

import json

from lifecycle import HELD, has_ended, release, running
from server import LABEL, apply, job, options, pods, run_cases, until

from client import Client

STERN = ["stern", "--kubeconfig", options.kubeconfig, "--output=json", "--only-log-lines"]


def follows(name, client):
    client.until_printed("begun 42")
    release(until("the job's start", lambda: running(name))[0])
    client.until_printed("answer 42")
    lines = [json.loads(line) for line in client.output().splitlines() if line.startswith("{")]
    assert [(line["containerName"], line["message"]) for line in lines] == [("work", "begun 42"), ("work", "answer 42")]


def follows_a_job(name):
    apply(job(name, HELD))
    with Client.program(*STERN, f"job/{name}") as client:
        follows(name, client)


def finds_later_pods_by_label(name):
    with Client.program(*STERN, f"--selector={LABEL}={name}") as client:
        apply(job(name, HELD))
        follows(name, client)


def reads_an_ended_job(name):
    apply(job(name, "echo answer $((6 * 7))"))
    until("the job's end", lambda: [pod for pod in pods(name) if has_ended(pod)])
    with Client.program(*STERN, "--no-follow", f"job/{name}") as client:
        assert client.exit_code() == 0
        assert "answer 42" in client.output()


run_cases({case.__name__: case for case in [follows_a_job, finds_later_pods_by_label, reads_an_ended_job]})
