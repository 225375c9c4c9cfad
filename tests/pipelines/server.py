"""The server under test, as the command line names it, and the runner of a tool's cases."""

import argparse
import json
import secrets
import subprocess
import sys
import time
import traceback
from fnmatch import fnmatch

# Every object of a case has this label, with the case's unique name as its value.
LABEL = "pipeline-case"
REQUESTS = {"cpu": "100m", "memory": "64Mi"}

parser = argparse.ArgumentParser()
parser.add_argument("--kubeconfig", required=True, help="of Tidewater or Kubernetes; cases use its namespace `default`")
parser.add_argument("--image", required=True, help="busybox, which the nodes already have")
parser.add_argument("--spark-image", help="Spark's image of the test bed")
parser.add_argument("--member", help="for Tidewater: the kubeconfig of its only cluster, which has one node")
parser.add_argument("--timeout", type=int, default=300, help="seconds for each step; the default suits a busy machine")
parser.add_argument("cases", nargs="*", help="patterns for the cases to run, such as `pod_*`; by default all run")
options = parser.parse_args()
TIMEOUT = options.timeout
# The cluster in which the containers really run.
CLUSTER = options.member or options.kubeconfig


def command(*words, stdin=None, code=0):
    """Runs a program, and returns its output. After an expected failure, that is its standard error."""
    done = subprocess.run(words, input=stdin or "", capture_output=True, text=True, timeout=TIMEOUT)
    assert code in (None, done.returncode), f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stderr if code else done.stdout


def kubectl(*words, at=options.kubeconfig, **more):
    return command("kubectl", "--kubeconfig", at, *words, **more)


def get(*words, at=options.kubeconfig):
    return json.loads(kubectl("get", *words, "--output=json", at=at))


def apply(*objects):
    kubectl("apply", "--filename=-", stdin="\n".join(json.dumps(each) for each in objects))


def pods(name, at=options.kubeconfig):
    return get("pods", f"--selector={LABEL}={name}", at=at)["items"]


def until(what, look):
    """Polls until `look` returns something true, and returns that."""
    deadline = time.monotonic() + TIMEOUT
    while not (found := look()):
        assert time.monotonic() < deadline, f"{what}: not within {TIMEOUT} s"
        time.sleep(0.5)
    return found


def job(name, script, requests=REQUESTS):
    container = {
        "name": "work",
        "image": options.image,
        "imagePullPolicy": "Never",
        "command": ["sh", "-c", script],
        "resources": {"requests": requests},
    }
    template = {"metadata": {"labels": {LABEL: name}}, "spec": {"restartPolicy": "Never", "containers": [container]}}
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": name, "labels": {LABEL: name}},
        "spec": {"backoffLimit": 0, "template": template},
    }


def remove(name):
    """Deletes what a case has left, so that the next one has the whole node."""
    selector = f"--selector={LABEL} in ({name}, {name}-filler)"
    # Not every server has SparkApplications, and the pods of controllers may be read-only.
    for kinds in ["sparkapplications", "jobs,pods,configmaps"]:
        kubectl("delete", kinds, selector, "--wait=false", code=None)
    until("the end of the case's pods", lambda: not get("pods", selector, at=CLUSTER)["items"])


def run_cases(cases):
    """Runs the selected cases, and exits. Each is a function of a name for its objects."""
    selected = [title for title in cases if not options.cases or any(fnmatch(title, p) for p in options.cases)]
    assert selected, f"no case matches {options.cases}; there are {list(cases)}"
    failed = []
    for title in selected:
        name = f"case-{secrets.token_hex(4)}"
        began = time.monotonic()
        try:
            cases[title](name)
        except Exception:
            failed.append(title)
            traceback.print_exc()
            print(kubectl("get", "pods", f"--selector={LABEL}={name}", code=None), file=sys.stderr)
        remove(name)
        print(f"{title}: {'FAILED' if title in failed else 'ok'} in {time.monotonic() - began:.0f} s", flush=True)
    sys.exit(f"failed: {', '.join(failed)}" if failed else 0)
