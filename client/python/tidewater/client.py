"""The entry point of this package."""

import copy
import uuid
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, cast

from . import config, types
from .code import upload
from .config import PathLike
from .display import Capacity, Workloads
from .errors import Refused
from .transport import ROOT, Transport, segment
from .workload import Workload, pages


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
        after: Iterable[Workload | str] = (),
        array: int | range | str | None = None,
        parallelism: int | None = None,
        max_failed: int | None = None,
        env: Mapping[str, str] | None = None,
        labels: Mapping[str, str] | None = None,
        uid: uuid.UUID | None = None,
    ) -> Workload:
        """Submits a workload. However often one call retries, it creates at most one.

        name: The server adds five letters after a final dash.
        code: A directory to upload, which becomes the working directory of every member.
        after: Workloads of this namespace that must succeed first.
        array: A number of tasks, or their indexes, such as `range(1, 11)` or "1,3,7".
        parallelism: The most tasks of the array that run at once.
        max_failed: No further task of the array starts once this many have failed.
        uid: Makes it safe to repeat the whole call, also from another process: the result is the same workload.
        """
        fields = cast(dict[str, Any], copy.deepcopy(spec))
        if dependencies := [self._name_of(one) for one in ([after] if isinstance(after, str) else after)]:
            fields["dependsOn"] = [*fields.get("dependsOn", []), *({"workload": one} for one in dependencies)]
        if array is not None:
            fields["array"] = _array(array)
        for option, field, value in (
            ("parallelism", "parallelism", parallelism),
            ("max_failed", "maxFailed", max_failed),
        ):
            if value is not None:
                if "array" not in fields:
                    raise ValueError(f"{option} is for arrays: give `array` too")
                fields["array"][field] = value
        if env:
            fields["env"] = {**fields.get("env", {}), **env}
        if code == "":
            raise ValueError('code is empty: write "." for the current directory')
        if code is not None:
            fields["code"] = upload(self._transport, self.namespace, Path(code))
        naming = "generateName" if name.endswith("-") else "name"
        metadata = {naming: name, "uid": str(uid or uuid.uuid4()), "labels": dict(labels or {})}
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

    def _name_of(self, dependency: Workload | str) -> str:
        if isinstance(dependency, str):
            return dependency
        if dependency.namespace != self.namespace:
            raise ValueError(f"{dependency.name} is in namespace {dependency.namespace}, not in {self.namespace}")
        return dependency.name

    def get(self, name: str) -> Workload:
        """Returns a workload, or raises NotFound."""
        return Workload(self._transport, self._transport.request("GET", f"{self._workloads}/{segment(name)}"))

    def workloads(self, labels: Mapping[str, str] | None = None) -> Workloads:
        """Returns the workloads of the namespace that have these labels."""
        wanted = (labels or {}).items()
        items = pages(self._transport, self._workloads)
        selected = (item for item in items if wanted <= item["metadata"].get("labels", {}).items())
        return Workloads(Workload(self._transport, item) for item in selected)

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


def _array(array: int | range | str) -> types.WorkloadSpecArray:
    if isinstance(array, str):
        return {"indexes": array}
    indexes = range(array) if isinstance(array, int) else array
    if not indexes:
        raise ValueError("an array needs at least one index")
    is_contiguous = indexes.step == 1
    return {"indexes": f"{indexes[0]}-{indexes[-1]}" if is_contiguous else ",".join(map(str, sorted(indexes)))}
