"""The entry point of this package."""

import copy
import uuid
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, cast

from . import arguments, config, types
from .code import upload_with_commit
from .config import PathLike
from .display import Capacity, Workloads
from .errors import Refused
from .transport import ROOT, Transport, segment
from .workload import Workload, pages

Dependencies = Workload | str | Iterable[Workload | str]


class Client:
    """A client of a federation.

    Arguments that are left out come from where the `tidewater` command finds them: the variables TIDEWATER_SERVER,
    TIDEWATER_TOKEN, TIDEWATER_API_TOKEN_FILE, TIDEWATER_CA_FILE and TIDEWATER_KUBECONFIG, `tidewater login`, and
    `tidewater dev`. `server` may have several URLs, separated by commas. Each request is retried at all of them for
    `retry_for` seconds.
    """

    def __init__(
        self,
        server: str | None = None,
        *,
        namespace: str = "default",
        token: str | None = None,
        ca_file: PathLike | None = None,
        kubeconfig: PathLike | None = None,
        retry_for: float = 60,
    ) -> None:
        self.namespace = namespace
        self._transport = Transport(config.resolve(server, token, ca_file, kubeconfig), retry_for)

    @property
    def _workloads(self) -> str:
        return f"{ROOT}/namespaces/{segment(self.namespace)}/workloads"

    def submit(
        self,
        spec: types.WorkloadSpec,
        *,
        name: str = "job-",
        code: PathLike | None = None,
        setup: str | None = None,
        after: Dependencies = (),
        after_any: Dependencies = (),
        array: arguments.Indexes | None = None,
        parameters: Iterable[Mapping[str, object]] | None = None,
        parallelism: int | None = None,
        max_failed: int | None = None,
        env: Mapping[str, object] | None = None,
        labels: Mapping[str, str] | None = None,
        uid: uuid.UUID | None = None,
    ) -> Workload:
        """Submits a workload. However often one call retries, it creates at most one.

        name: The server adds five letters after a final dash.
        code: A directory to upload, which becomes the working directory of every member.
        setup: A shell command that each member runs first, such as "pip install -r requirements.txt".
        after: Workloads of this namespace that must succeed first.
        after_any: Workloads of this namespace that must end first, with any outcome.
        array: A number of tasks, or their indexes, such as `range(1, 11)`, `[1, 3, 7]` or "0-99%10".
        parameters: The variables of each task, such as `[{"LR": 0.1}, {"LR": 0.01}]`. They make it an array.
        parallelism: The most tasks of the array that run at once.
        max_failed: No further task of the array starts once this many have failed.
        uid: Makes it safe to repeat the whole call, also from another process: the result is the same workload.
        """
        fields = cast(dict[str, Any], copy.deepcopy(spec))
        arguments.check_name(name)
        dependencies = [{"workload": one} for one in self._names_of(after)]
        dependencies += [{"workload": one, "outcome": "any"} for one in self._names_of(after_any)]
        if dependencies:
            fields["dependsOn"] = [*fields.get("dependsOn", []), *dependencies]
        if array is not None:
            fields["array"] = {**fields.get("array", {}), **arguments.array(array)}
        if parameters is not None:
            rows = arguments.parameters(parameters)
            fields["array"] = {**arguments.array(len(rows)), **fields.get("array", {}), "parameters": rows}
        for option, field, value in (
            ("parallelism", "parallelism", parallelism),
            ("max_failed", "maxFailed", max_failed),
        ):
            if value is not None:
                if "array" not in fields:
                    raise ValueError(f"{option} is for arrays: give `array` too")
                fields["array"][field] = value
        if env:
            fields["env"] = {**fields.get("env", {}), **arguments.variables(env)}
        if setup is not None:
            fields["setup"] = setup
        folder = Path(code or "", fields.get("workingDir", "")).expanduser()
        arguments.warn_of_sbatch(fields.get("batch", {}).get("command", []), folder)
        naming = "generateName" if name.endswith("-") else "name"
        metadata = {naming: name, "uid": str(uid or uuid.uuid4()), "labels": dict(labels or {})}
        if code is not None:
            fields["code"], commit = upload_with_commit(self._transport, self.namespace, code)
            if commit:
                metadata["annotations"] = {"tidewater.dev/git-commit": commit}
        body = {"apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": metadata, "spec": fields}
        try:
            return Workload(self._transport, self._transport.request("POST", self._workloads, body=body))
        except Refused as refusal:
            # An earlier try may have succeeded without a response.
            if refusal.code == 409 and naming == "name":
                existing = self._find(name)
                if existing and existing.manifest["metadata"]["uid"] == metadata["uid"]:
                    return existing
            raise

    def _find(self, name: str) -> Workload | None:
        try:
            return self.get(name)
        except Refused:
            return None

    def _names_of(self, dependencies: Dependencies) -> list[str]:
        if isinstance(dependencies, str) or not isinstance(dependencies, Iterable):
            return [self._name_of(dependencies)]
        return [self._name_of(one) for one in dependencies]

    def _name_of(self, dependency: Workload | str) -> str:
        if isinstance(dependency, str):
            return dependency
        if not isinstance(dependency, Workload):
            raise ValueError(f"a dependency is a submitted workload or its name, not {dependency!r}")
        if dependency.namespace != self.namespace:
            raise ValueError(f"{dependency.name} is in namespace {dependency.namespace}, not in {self.namespace}")
        return dependency.name

    def get(self, name: str) -> Workload:
        """Returns a workload, or raises NotFound."""
        return Workload(self._transport, self._transport.request("GET", f"{self._workloads}/{segment(name)}"))

    def workloads(self, labels: Mapping[str, str] | None = None, *, phase: str | None = None) -> Workloads:
        """Returns the workloads of the namespace that have these labels, and this phase, such as "Failed"."""
        wanted = (labels or {}).items()
        items = pages(self._transport, self._workloads)
        selected = (item for item in items if wanted <= item["metadata"].get("labels", {}).items())
        workloads = (Workload(self._transport, item) for item in selected)
        return Workloads(one for one in workloads if phase is None or one.phase.lower() == phase.lower())

    def capacity(
        self,
        *,
        gpu: str | None = None,
        region: str | None = None,
        gang: int | None = None,
        gpus_per_node: int | None = None,
        within: str | None = None,
    ) -> Capacity:
        """Returns the free GPUs, and how many gangs of `gang` nodes with `gpus_per_node` GPUs would start now.

        With `within`, each gang lies in one domain of that level of topology, such as "nvlink".
        """
        query = {"sku": gpu, "region": region, "gang": gang, "gpus-per-node": gpus_per_node, "within": within}
        return Capacity(self._transport.request("GET", "/capacity", query))
