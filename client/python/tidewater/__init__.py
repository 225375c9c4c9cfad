"""Submit and follow workloads on a Tidewater federation."""

from . import types
from .client import Client
from .display import Capacity, Explanation, Workloads
from .errors import CodeError, ConfigError, NotFound, Refused, TidewaterError, Unreachable, WorkloadFailed
from .specs import batch, ray, spark
from .workload import Workload

__all__ = [
    "Capacity",
    "Client",
    "CodeError",
    "ConfigError",
    "Explanation",
    "NotFound",
    "Refused",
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
