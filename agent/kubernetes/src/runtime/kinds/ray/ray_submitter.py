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


def send(method: str, url: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
    request = urllib.request.Request(url, body, headers or {}, method=method)
    if "RAY_AUTH_TOKEN" in os.environ:
        request.add_header("Authorization", "Bearer " + os.environ["RAY_AUTH_TOKEN"])
    return OPENER.open(request, timeout=REQUEST_TIMEOUT_S)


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
        with send("GET", f"{ADDRESS}/api/jobs/{JOB_ID}") as response:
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
            length = {"Content-Length": str(os.path.getsize(path))}
            send("PUT", f"{ADDRESS}/api/packages/gcs/{name}", file, length).close()
    body = json.dumps({**job["request"], "submission_id": JOB_ID}).encode()
    try:
        send("POST", f"{ADDRESS}/api/jobs/", body, {"Content-Type": "application/json"}).close()
    except urllib.error.HTTPError as error:
        # An earlier request may have arrived meanwhile.
        if error.code == 400 and details() is None:
            sys.exit("Ray refused the job: " + error.read().decode(errors="replace"))
        raise


class Log:
    """Prints each byte of the driver's log once, from the files that the dashboard agent of its node serves.

    The job API fails on a log that is not UTF-8, and the state API of Ray 2.52 on a cluster that requires a token.
    """

    def __init__(self) -> None:
        self.agent: str | None = None
        self.printed = 0
        self.failing_since: float | None = None
        self.has_warned = False

    def copy(self) -> None:
        url = f"{self.agent}/logs/job-driver-{JOB_ID}.log"
        try:
            with send("GET", url, headers={"Range": f"bytes={self.printed}-"}) as response:
                while piece := response.read1(1 << 16):
                    sys.stdout.buffer.write(piece)
                    sys.stdout.buffer.flush()
                    self.printed += len(piece)
        except urllib.error.HTTPError as error:
            if error.code != http.HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE:
                raise

    def follow(self) -> None:
        """Continues where the last call ended. A lasting error is printed once, because the job would seem silent."""
        try:
            self.copy()
            self.failing_since = None
        except TRANSIENT as error:
            self.failing_since = self.failing_since or time.monotonic()
            # The file appears only once the runtime environment is ready.
            is_missing = isinstance(error, urllib.error.HTTPError) and error.code == http.HTTPStatus.NOT_FOUND
            if not self.has_warned and not is_missing and time.monotonic() - self.failing_since > LOG_PATIENCE_S:
                self.has_warned = True
                print(f"\n[the log can't be read at the moment: {error}]", flush=True)

    def finish(self) -> None:
        try:
            patiently(self.copy, LOG_PATIENCE_S)
        except TRANSIENT as error:
            print(f"\n[the rest of the log could not be read: {error}]")


def main() -> None:
    with open(sys.argv[1], encoding="utf-8") as file:
        job = json.load(file)
    patiently(lambda: submit(job))
    log = Log()
    while (info := patiently(details)) is not None:
        log.agent = info.get("driver_agent_http_address")
        if info["status"] in ("SUCCEEDED", "FAILED", "STOPPED"):
            # Without a driver, only Ray's message says what happened.
            return log.finish() if log.agent else print(info.get("message") or "")
        if log.agent:
            log.follow()
        time.sleep(POLL_S)
    # A failure would make the next submitter start the job a second time. KubeRay notices that it is gone.
    print("\n[Ray's head has lost the job]")


main()
