"""A workload that was submitted."""

import codecs
import io
import re
import time
from collections import Counter
from collections.abc import Iterator
from typing import Any, cast

from . import types
from .display import WORKLOAD_COLUMNS, Explanation, Row, html_table, printable
from .errors import NotFound, Unreachable, WorkloadFailed
from .transport import ROOT, Query, Transport, segment

ENDED = ("Succeeded", "Failed", "Cancelled")
# After this time without output, a followed log is opened again, in case its coordinator is gone. In seconds.
SILENCE = 300.0
MEMBER = re.compile(r"(?:\S+ \| )?")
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


def member_of(line: str) -> str:
    """Returns the prefix of a line in the log of several members, or an empty text."""
    prefix = MEMBER.match(line)
    return prefix[0] if prefix else ""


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
        query = {"worker": worker, "tailLines": tail}
        if follow:
            yield from self._follow(query)
            return
        try:
            yield from self._lines(query)
        except ConnectionError as error:
            raise Unreachable(str(error)) from error

    def _lines(self, query: Query) -> Iterator[str]:
        decoder = io.IncrementalNewlineDecoder(codecs.getincrementaldecoder("utf-8")("replace"), translate=True)
        parts: list[str] = []
        for chunk in self._transport.stream(f"/logs/{segment(self.namespace)}/{segment(self.name)}", query, SILENCE):
            *ends, rest = decoder.decode(chunk).split("\n")
            for end in ends:
                yield "".join([*parts, end])
                parts.clear()
            parts.append(rest)
        if last := "".join(parts) + decoder.decode(b"", final=True):
            yield last.removesuffix("\n")

    def _attempts(self) -> dict[int, types.WorkloadStatusAttempt]:
        return {attempt["id"]["number"]: attempt for attempt in self.status.get("attempts", [])}

    def _follow(self, query: Query) -> Iterator[str]:
        # A workload that was just submitted is followed from its start, however quickly it is retried.
        first = max(self._attempts(), default=1)
        self.refresh()
        waits = pauses()
        while True:
            begun = [n for n, one in self._attempts().items() if n >= first and {"runningAt", "endedAt"} & set(one)]
            if begun:
                yield from self._follow_attempt(begun[0], query)
                first = begun[0] + 1
                waits = pauses()
            elif self.phase in ENDED:
                return
            else:
                time.sleep(next(waits))
                self.refresh()
            # All lines of an attempt that begins later are new.
            query = {**query, "tailLines": None}

    def _follow_attempt(self, number: int, query: Query) -> Iterator[str]:
        """Reads the log from its start after each lost connection, and skips the lines that were yielded before.

        They are counted for each member, because the members of a log may come in another order each time.
        """
        whole = {**query, "attempt": number, "tailLines": None}
        seen = None if query["tailLines"] is not None else Counter[str]()
        first_lines: dict[str, str] = {}
        for pause in pauses():
            read = Counter[str]()
            is_complete = True
            try:
                if seen is None:
                    tail = Counter(map(member_of, self._lines({**query, "attempt": number})))
                    seen = Counter(map(member_of, self._lines(whole))) - tail
                for line in self._lines({**whole, "follow": "true"}):
                    member = member_of(line)
                    read[member] += 1
                    if read[member] == 1 and first_lines.setdefault(member, line) != line:
                        # It is another log now, so skipping would lose lines.
                        first_lines[member] = line
                        seen[member] = 0
                    if read[member] > seen[member]:
                        seen[member] = read[member]
                        yield line
            except ConnectionError:
                is_complete = False
            except Unreachable:
                # An attempt that could not start has no log, and that of a lost cluster is out of reach.
                attempt = self.refresh()._attempts().get(number)
                if attempt and "runningAt" in attempt and self.phase in ENDED:
                    raise
            attempt = self.refresh()._attempts().get(number)
            if is_complete and (attempt is None or "endedAt" in attempt):
                return
            time.sleep(pause)

    def _row(self) -> Row:
        status = self.status
        attempts = len(status.get("attempts", []))
        return self.name, self.phase, status.get("cluster") or "-", attempts, status.get("message", "")

    def __repr__(self) -> str:
        return printable(f"<Workload {self.namespace}/{self.name}: {self.phase}>")

    def _repr_html_(self) -> str:
        return html_table(WORKLOAD_COLUMNS, [self._row()])
