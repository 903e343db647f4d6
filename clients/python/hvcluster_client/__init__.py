"""A failover cluster for your tests and tools: start a lab of hvcluster, break it, and read what became of it.

    with Lab.up(nodes=3) as lab:
        lab.kill("HyperV-1")
        lab.wait(lambda now: now["groups"][0]["owner"] != "HyperV-1")

`AsyncLab` is the same for programs that await. Tests get labs from the pytest plugin, by the fixtures `cluster` and
`shared_cluster`.
"""

from .lab import AsyncLab, Lab
from .wire import Problem

__all__ = ["AsyncLab", "Lab", "Problem"]
