"""A workload that was submitted."""

import contextlib
import time
from collections.abc import Iterator
from typing import Any, cast

from . import logs, types
from .display import WORKLOAD_COLUMNS, Explanation, Row, html_table, printable
from .errors import NotFound, Unreachable, WorkloadFailed
from .transport import ROOT, Query, Transport, segment

ENDED = ("Succeeded", "Failed", "Cancelled")
# How long after the end of its log a workload may take to end, in seconds.
END_PATIENCE = 10.0
PAGE = 500


def pages(transport: Transport, path: str) -> Iterator[Any]:
    """Yields the items of a list."""
    token = None
    while True:
        page = transport.request("GET", path, {"limit": PAGE, "continue": token})
        yield from page["items"]
        if not (token := page["metadata"].get("continue")):
            return


def pauses() -> Iterator[float]:
    pause = 0.05
    while True:
        yield pause
        pause = min(1.5 * pause, 2.0)


class Workload:
    """A workload as it was last seen. `refresh` and `wait` update it."""

    def __init__(self, transport: Transport, manifest: types.Workload) -> None:
        self._transport = transport
        self.manifest = manifest
        self.name = manifest["metadata"]["name"]
        self.namespace = manifest["metadata"].get("namespace", "default")
        self._path = f"{ROOT}/namespaces/{segment(self.namespace)}/workloads/{segment(self.name)}"

    @property
    def status(self) -> types.WorkloadStatus:
        return self.manifest.get("status") or cast(types.WorkloadStatus, {"phase": "Queued", "attempts": []})

    @property
    def phase(self) -> str:
        """Such as Queued, Running, Succeeded, Failed or Cancelled."""
        return self.status["phase"]

    def refresh(self) -> "Workload":
        """Reads it again. It raises NotFound once it is deleted, even if another workload has taken its name."""
        latest = self._transport.request("GET", self._path)
        if latest["metadata"]["uid"] != self.manifest["metadata"]["uid"]:
            raise NotFound(f"workload {self.name} was deleted", 404)
        self.manifest = latest
        return self

    def wait(self, timeout: float | None = None, *, check: bool = True) -> "Workload":
        """Waits for its end. With `check`, it raises WorkloadFailed unless it has succeeded.

        After `timeout` seconds it raises TimeoutError, and the workload continues.
        """
        deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
        for pause in pauses():
            if self.refresh().phase in ENDED:
                break
            if (left := deadline - time.monotonic()) <= 0:
                raise TimeoutError(f"{self.name} is still {self.phase} after {timeout} s")
            time.sleep(min(pause, left))
        if check and self.phase != "Succeeded":
            raise WorkloadFailed(f"{self.name} {self.phase.lower()}: {self.status.get('message', '')}")
        return self

    def cancel(self, *, now: bool = False) -> "Workload":
        """Ends it and keeps its record. With `now`, it gets no grace period."""
        self.refresh()
        self.manifest = self._transport.request("POST", f"{self._path}/cancel", {"now": "true" if now else None})
        return self

    def delete(self) -> None:
        """Ends it and deletes its record, unless that is gone already."""
        try:
            self.refresh()
            self._transport.request("DELETE", self._path)
        except NotFound:
            pass

    def why(self) -> Explanation:
        """Explains why it waits, or why it runs where it does."""
        details = self._transport.request("GET", f"{self._path}/explain")
        return Explanation(details["text"], details)

    def task(self, index: int) -> "Workload":
        """Returns a task of an array. It raises NotFound until that has left the queue."""
        found = self._transport.request("GET", f"{self._path}/tasks", {"indexes": index})["items"]
        if not found or not found[0].get("name"):
            raise NotFound(f"{self.name} has no task {index} that has started", 404)
        path = f"{self._path.rsplit('/', 1)[0]}/{segment(found[0]['name'])}"
        return Workload(self._transport, self._transport.request("GET", path))

    def logs(self, *, follow: bool = False, worker: int | None = None, tail: int | None = None) -> Iterator[str]:
        """Yields the lines of its latest attempt's log, without their newlines.

        With `follow`, it waits for the start, goes on with later attempts, and ends with the workload. `tail` selects
        the last lines of each member. Each update of a progress bar is a line.
        """
        if {"array", "schedule"} & set(self.manifest["spec"]):
            raise ValueError(f"{self.name} has no log of its own: read that of `task(index)`, or of a run")
        query: Query = {"worker": worker, "tailLines": tail}
        if follow:
            # A workload that was just submitted is followed from its start, however quickly it is retried.
            first = max((attempt["id"]["number"] for attempt in self.status.get("attempts", [])), default=1)
            query = {**query, "follow": "true", "fromAttempt": first}
        yield from logs.lines(self._log(query))

    def _log(self, query: Query) -> Iterator[bytes]:
        path = f"/logs/{segment(self.namespace)}/{segment(self.name)}"
        is_complete = yield from logs.read(self._transport, path, query)
        if "follow" not in query:
            return
        # The end of an attempt is reported a moment after that of its log.
        deadline = time.monotonic() + END_PATIENCE
        with contextlib.suppress(NotFound):
            while self.refresh().phase not in ENDED and not is_complete:
                if time.monotonic() > deadline:
                    raise Unreachable(f"the log is incomplete: {logs.TOO_OLD}")
                time.sleep(END_PATIENCE / 50)

    def _row(self) -> Row:
        status = self.status
        attempts = len(status.get("attempts", []))
        return self.name, self.phase, status.get("cluster") or "-", attempts, status.get("message", "")

    def __repr__(self) -> str:
        return printable(f"<Workload {self.namespace}/{self.name}: {self.phase}>")

    def _repr_html_(self) -> str:
        return html_table(WORKLOAD_COLUMNS, [self._row()])
