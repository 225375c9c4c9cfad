"""A workload that was submitted."""

import contextlib
import itertools
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, cast

from . import arguments, logs, types
from .code import upload_with_commit
from .config import PathLike
from .display import WORKLOAD_COLUMNS, Explanation, Row, html_table, printable
from .errors import DependencyFailed, NotFound, Refused, Unreachable, WorkloadFailed
from .specs import Amount, Command
from .transport import ROOT, Query, Transport, segment

ENDED = ("Succeeded", "Failed", "Cancelled")
# How long after the end of its log a workload may take to end, in seconds.
END_PATIENCE = 10.0
PAGE = 500


def pages(transport: Transport, path: str, query: Query | None = None) -> Iterator[Any]:
    """Yields the items of a list."""
    token = None
    while True:
        page = transport.request("GET", path, {**(query or {}), "limit": PAGE, "continue": token})
        yield from page["items"]
        if not (token := page["metadata"].get("continue")):
            return


def pauses() -> Iterator[float]:
    pause = 0.05
    while True:
        yield pause
        pause = min(1.5 * pause, 2.0)


@dataclass(frozen=True)
class Task:
    """A task of an array, as it was last seen. It has no name before its turn."""

    index: int
    state: str
    parameters: dict[str, str]
    message: str
    name: str | None
    cluster: str | None
    attempts: int
    exit_code: int | None


def _task(item: dict[str, Any]) -> Task:
    return Task(
        index=item["index"],
        state=item["state"],
        parameters=item.get("parameters", {}),
        message=item["message"],
        name=item.get("name"),
        cluster=item.get("cluster"),
        attempts=item.get("attempt", 0),
        exit_code=item.get("exitCode"),
    )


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
            raise NotFound(f"workload {self.name} was deleted, or a rerun has taken its name", 404)
        self.manifest = latest
        return self

    def wait(self, timeout: float | None = None, *, check: bool = True) -> "Workload":
        """Waits for its end. With `check`, it raises WorkloadFailed unless it has succeeded.

        After `timeout` seconds it raises TimeoutError, and the workload continues. If a stage before it has
        failed, it raises DependencyFailed, also without `check`, and the workload stays queued.
        """
        deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
        for pause in pauses():
            if self.refresh().phase in ENDED:
                break
            self._check_not_blocked()
            if (left := deadline - time.monotonic()) <= 0:
                raise TimeoutError(f"{self.name} is still {self.phase} after {timeout} s")
            time.sleep(min(pause, left))
        if check and self.phase != "Succeeded":
            raise WorkloadFailed(f"{self.name} {self.phase.lower()}: {self._cause()}")
        return self

    def _cause(self) -> str:
        """Returns its message. For an array, that of its first failed task follows."""
        message = self.status.get("message", "")
        counts = self.status.get("tasks")
        if counts and (failed := counts.get("firstFailedIndexes")):
            with contextlib.suppress(Refused):
                for task in self.tasks(indexes=str(failed).replace("-", ",").split(",")[0]):
                    message += f"; task {task.index}: {task.message}"
        return printable(message)

    def _check_not_blocked(self) -> None:
        if not (blocker := self.status.get("blockedBy")):
            return
        outcome = "was cancelled" if blocker["cancelled"] else "failed"
        problem = f"{self.name} can't start, because its dependency {blocker['workload']} {outcome}"
        # The stage may be deleted, or hidden from this user.
        with contextlib.suppress(Refused):
            stage = self._sibling(blocker["workload"])
            if stage.phase not in ("Failed", "Cancelled"):
                return
            problem += f": {stage._cause()}"
        raise DependencyFailed(problem)

    def _wait_for_dependencies(self) -> None:
        for pause in pauses():
            if any(moment["phase"] != "Queued" for moment in self.refresh().status.get("timeline", [])):
                return
            self._check_not_blocked()
            time.sleep(pause)

    def cancel(self, *, now: bool = False, reason: str | None = None) -> "Workload":
        """Ends it and keeps its record. With `now`, it gets no grace period. Its status shows `reason`."""
        self.refresh()
        query: Query = {"now": "true" if now else None, "reason": reason}
        self.manifest = self._transport.request("POST", f"{self._path}/cancel", query)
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
        found = self.tasks(indexes=index)
        if not found or not found[0].name:
            raise NotFound(f"{self.name} has no task {index} that has started", 404)
        return self._sibling(found[0].name)

    def tasks(self, state: str | None = None, *, indexes: arguments.Indexes | None = None) -> list[Task]:
        """Returns the tasks of an array by index. `state` is queued, running, succeeded, failed or cancelled."""
        query: Query = {"state": state, "indexes": None if indexes is None else arguments.indexes(indexes)}
        return [_task(item) for item in pages(self._transport, f"{self._path}/tasks", query)]

    def _sibling(self, name: str) -> "Workload":
        path = f"{self._path.rsplit('/', 1)[0]}/{segment(name)}"
        return Workload(self._transport, self._transport.request("GET", path))

    def rerun(
        self,
        indexes: arguments.Indexes | None = None,
        *,
        replace: bool | None = None,
        code: PathLike | None = None,
        env: Mapping[str, object] | None = None,
        setup: str | None = None,
        command: Command | None = None,
        image: str | None = None,
        count: int | None = None,
        gpus: Amount | None = None,
        gpu: str | Sequence[str] | None = None,
        cpu: Amount | None = None,
        memory: str | None = None,
        time_limit: str | None = None,
    ) -> "Workload":
        """Runs it again with these changes, and returns the workload to wait for.

        An array runs its failed tasks again, or the failed and cancelled ones among `indexes`. Another workload that
        has failed or was cancelled runs again under its own name, so that its dependents can start, and this object
        then stands for the new run. After a success, or with `replace=False`, a copy runs under a new name.
        """
        self.refresh()
        if replace is not False and (task := self.status.get("taskOf")):
            raise ValueError(f"{self.name} is a task: call rerun({task['index']}) on its array {task['workload']}")
        changes: dict[str, Any] = {"setup": setup, "image": image, "count": count, "gpus": gpus, "cpu": cpu}
        changes |= {"memory": memory, "timeLimit": time_limit, "env": arguments.variables(env) if env else None}
        changes["command"] = ["sh", "-c", command] if isinstance(command, str) else command
        changes["gpu"] = [gpu] if isinstance(gpu, str) else gpu
        if code is not None:
            changes["code"], changes["commit"] = upload_with_commit(self._transport, self.namespace, code)
        changes = {name: value for name, value in changes.items() if value is not None}
        body: dict[str, Any] = {"changes": changes} if changes else {}
        if replace is None:
            replace = self.phase != "Succeeded" or "array" in self.manifest["spec"]
        if indexes is not None or (replace and "array" in self.manifest["spec"]):
            body |= {"requestId": str(uuid.uuid4()), "indexes": None if indexes is None else arguments.indexes(indexes)}
            self._transport.request("POST", f"{self._path}/rerun", body=body)
            return self.refresh()
        body |= {"replace": replace, "uid": str(uuid.uuid4())}
        copy = self._transport.request("POST", f"{self._path}/copy", body=body)
        if not replace:
            return Workload(self._transport, copy)
        self.manifest = copy
        return self

    def logs(self, *, follow: bool = False, worker: int | None = None, tail: int | None = None) -> Iterator[str]:
        """Yields the lines of its latest attempt's log, without their newlines.

        With `follow`, it waits for the start, goes on with later attempts, and ends with the workload. `tail` selects
        the last lines of each member. Each update of a progress bar is a line. An array yields the logs of its tasks
        one after the other, with `[INDEX] ` before each line.
        """
        if "schedule" in self.manifest["spec"]:
            raise ValueError(f"{self.name} has no log of its own: read that of a run")
        query: Query = {"worker": worker, "tailLines": tail}
        if follow:
            # A workload that was just submitted is followed from its start, however quickly it is retried.
            first = max((attempt["id"]["number"] for attempt in self.status.get("attempts", [])), default=1)
            query = {**query, "follow": "true", "fromAttempt": first}
            if "dependsOn" in self.manifest["spec"]:
                self._wait_for_dependencies()
        if "array" not in self.manifest["spec"]:
            yield from logs.lines(self._log(query))
            return
        for listed in self.tasks():
            task = self._once_started(listed) if follow else listed
            if task.name and task.attempts:
                lines = self._sibling(task.name).logs(follow=follow, worker=worker, tail=tail)
                yield from (f"[{task.index}] {line}" for line in lines)

    def _once_started(self, task: Task) -> Task:
        # The list that had the task may be old, so the first check is at once.
        for pause in itertools.chain([0.0], pauses()):
            if task.state != "Queued":
                break
            time.sleep(pause)
            [task] = self.tasks(indexes=task.index)
        return task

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
