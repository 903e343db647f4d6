"""Start an hvcluster lab from a test or a tool, inject faults, and inspect the result.

    with Lab.up(nodes=3) as lab:
        lab.kill(lab.vm("D1").owner)
        print(lab.wait_until_online("D1").owner)

`AsyncLab` has the same methods for asyncio. The pytest plugin provides the fixtures `cluster` and `shared_cluster`.
The classes that methods return are in `hvcluster_client.models`.
"""

from .errors import (
    LabError,
    LabTimeoutError,
    NotFoundError,
    RefusedError,
    RunFailedError,
    RunInconclusiveError,
    UnreachableError,
    VerdictError,
)
from .lab import AsyncLab, Lab
from .runs import LabRun

__all__ = [
    "AsyncLab",
    "Lab",
    "LabError",
    "LabRun",
    "LabTimeoutError",
    "NotFoundError",
    "RefusedError",
    "RunFailedError",
    "RunInconclusiveError",
    "UnreachableError",
    "VerdictError",
]
