"""Specifications of the common kinds of jobs. Each is a plain dict, to which any other field can be added."""

import shlex
from collections.abc import Mapping, Sequence
from typing import Any, cast

from .types import WorkloadSpec

Amount = int | float | str
Command = str | Sequence[str]


def batch(
    command: Command,
    *,
    count: int = 1,
    gpus: Amount = 0,
    gpu: str | Sequence[str] = (),
    cpu: Amount = 1,
    memory: str = "1Gi",
    image: str | None = None,
    torch: bool = False,
) -> WorkloadSpec:
    """Returns a gang of `count` processes. A command that is a string is run by `sh`.

    The resources are those of each member, and `gpu` has the accepted models. `torch` is for torchrun, Lightning and
    Accelerate, which start one rank for each GPU.
    """
    words = ["sh", "-c", command] if isinstance(command, str) else list(command)
    groups = [_group("workers", count, gpus, gpu, cpu, memory)]
    return _spec("batch", command=words, groups=groups, image=image, launcher="torch" if torch else None)


def ray(
    entrypoint: Command,
    *,
    workers: int = 1,
    gpus: Amount = 0,
    gpu: str | Sequence[str] = (),
    cpu: Amount = 1,
    memory: str = "1Gi",
    head_cpu: Amount = 1,
    head_memory: str = "2Gi",
    image: str | None = None,
) -> WorkloadSpec:
    """Returns a Ray job with a cluster of its own. The resources are those of each worker."""
    text = entrypoint if isinstance(entrypoint, str) else shlex.join(entrypoint)
    head = {"cpu": str(head_cpu), "memory": head_memory}
    groups = [_group("workers", workers, gpus, gpu, cpu, memory)]
    return _spec("ray", entrypoint=text, head=head, workers=groups, image=image)


def spark(
    main: str,
    *arguments: str,
    executors: int = 1,
    gpus: Amount = 0,
    gpu: str | Sequence[str] = (),
    cpu: Amount = 1,
    memory: str = "1Gi",
    driver_cpu: Amount = 1,
    driver_memory: str = "2Gi",
    conf: Mapping[str, str] | None = None,
    image: str | None = None,
) -> WorkloadSpec:
    """Returns a Spark application. The resources are those of each executor."""
    return _spec(
        "spark",
        main=main,
        arguments=list(arguments),
        driver={"cpu": str(driver_cpu), "memory": driver_memory},
        executors=_group("executors", executors, gpus, gpu, cpu, memory),
        conf=dict(conf or {}),
        image=image,
    )


def _group(name: str, count: int, gpus: Amount, gpu: str | Sequence[str], cpu: Amount, memory: str) -> dict[str, Any]:
    models = [gpu] if isinstance(gpu, str) else list(gpu)
    return {"name": name, "count": count, "gpus": str(gpus), "gpu": models, "cpu": str(cpu), "memory": memory}


def _spec(framework: str, **fields: Any) -> WorkloadSpec:
    return cast(WorkloadSpec, {framework: {name: value for name, value in fields.items() if value is not None}})
