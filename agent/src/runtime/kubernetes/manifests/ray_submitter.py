"""Submits a job with `spec.ray.job` to its Ray cluster, and prints its log: `ray_submitter.py JOB.json`.

It replaces KubeRay's command, which can't upload packages under their names, passes options through a shell, and fails
on a log that is not UTF-8. Like that command, it submits the job only if Ray does not know it, and prints the whole
log, so its pod can be replaced. KubeRay reads the job's status itself. It needs only the standard library.
"""

from __future__ import annotations

import http.client
import json
import os
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from typing import Any

POLL_S = 0.5
# How long Ray's head may fail to respond.
PATIENCE_S = 120
# How long the end of the log is tried. Its node may be gone.
LOG_PATIENCE_S = 15
REQUEST_TIMEOUT_S = 60
TRANSIENT = (OSError, ValueError, http.client.HTTPException)

ADDRESS = "http://" + os.environ["RAY_DASHBOARD_ADDRESS"]
JOB_ID = os.environ["RAY_JOB_SUBMISSION_ID"]
# No proxy can reach the head.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def send(method: str, path: str, body: Any = None, headers: dict[str, str] | None = None, wait: bool = False) -> Any:
    request = urllib.request.Request(ADDRESS + path, body, headers or {}, method=method)
    if "RAY_AUTH_TOKEN" in os.environ:
        request.add_header("Authorization", "Bearer " + os.environ["RAY_AUTH_TOKEN"])
    return OPENER.open(request, timeout=None if wait else REQUEST_TIMEOUT_S)


def patiently(step: Callable[[], Any], seconds: float = PATIENCE_S) -> Any:
    deadline = time.monotonic() + seconds
    while True:
        try:
            return step()
        except TRANSIENT:
            if time.monotonic() > deadline:
                raise
        time.sleep(POLL_S)


def details() -> Any:
    """Returns None if Ray does not know the job."""
    try:
        with send("GET", "/api/jobs/" + JOB_ID) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        if error.code == 404:
            return None
        raise


def submit(job: dict[str, Any]) -> None:
    if details() is not None:
        return
    for name in job["packages"]:
        path = os.path.join(os.environ["TIDEWATER_CODE_DIR"], name)
        if not os.path.isfile(path):
            sys.exit(f"the runtime environment uses gcs://{name}, but spec.code has no such file")
        with open(path, "rb") as file:
            send("PUT", "/api/packages/gcs/" + name, file, {"Content-Length": str(os.path.getsize(path))}).close()
    body = json.dumps({**job["request"], "submission_id": JOB_ID}).encode()
    try:
        send("POST", "/api/jobs/", body, {"Content-Type": "application/json"}).close()
    except urllib.error.HTTPError as error:
        # An earlier request may have arrived meanwhile.
        if error.code == 400 and details() is None:
            sys.exit("Ray refused the job: " + error.read().decode(errors="replace"))
        raise


class Log:
    """Prints each byte of the driver's log once. The state API sends bytes, while the job API must decode them."""

    def __init__(self) -> None:
        self.node: str | None = None
        self.printed = 0
        self.lock = threading.Lock()

    def copy(self, follow: bool) -> None:
        kind = "stream" if follow else "file"
        position = 0
        path = f"/api/v0/logs/{kind}?node_id={self.node}&filename=job-driver-{JOB_ID}.log&lines=-1"
        with send("GET", path, wait=follow) as response:
            while piece := response.read1(1 << 16):
                with self.lock:
                    new = piece[self.printed - position :]
                    sys.stdout.buffer.write(new)
                    sys.stdout.buffer.flush()
                    self.printed += len(new)
                position += len(piece)

    def follow(self) -> None:
        while True:
            try:
                self.copy(follow=True)
            except TRANSIENT:
                # The log exists only once the driver has started.
                pass
            time.sleep(POLL_S)

    def finish(self, message: str | None) -> None:
        """Prints the rest of the log, or Ray's message if the driver never started."""
        problem = None
        if self.node:
            try:
                patiently(lambda: self.copy(follow=False), LOG_PATIENCE_S)
            except TRANSIENT as error:
                problem = f"\n[the rest of the log could not be read: {error}]"
        else:
            problem = message
        # It is never released, so that the other thread is not writing while the interpreter ends.
        self.lock.acquire()
        if problem:
            print(problem)


def main() -> None:
    with open(sys.argv[1], encoding="utf-8") as file:
        job = json.load(file)
    patiently(lambda: submit(job))
    log = Log()
    while (info := patiently(details)) is not None:
        if log.node is None and info.get("driver_node_id"):
            log.node = info["driver_node_id"]
            threading.Thread(target=log.follow, daemon=True).start()
        if info["status"] in ("SUCCEEDED", "FAILED", "STOPPED"):
            return log.finish(info.get("message"))
        time.sleep(POLL_S)
    # A failure would make the next submitter start the job a second time. KubeRay notices that it is gone.
    log.finish("Ray's head has lost the job")


main()
