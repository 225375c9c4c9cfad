"""Submit and follow workloads on a Tidewater federation."""

from . import types
from .client import Client
from .display import Capacity, Explanation, Workloads
from .errors import (
    CodeError,
    ConfigError,
    DependencyFailed,
    NotFound,
    Refused,
    TidewaterError,
    Unreachable,
    WorkloadFailed,
)
from .specs import batch, ray, spark
from .workload import Task, Workload

__all__ = [
    "Capacity",
    "Client",
    "CodeError",
    "ConfigError",
    "DependencyFailed",
    "Explanation",
    "NotFound",
    "Refused",
    "Task",
    "TidewaterError",
    "Unreachable",
    "Workload",
    "WorkloadFailed",
    "Workloads",
    "batch",
    "ray",
    "spark",
    "types",
]
