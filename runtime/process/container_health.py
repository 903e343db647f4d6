"""The files behind Docker's health check of a node.

The node keeps one line in FILE: the Unix time until which it counts as healthy, and its state. The check reads that
line with the shell's built-in commands, so it starts no Python, and a node that hangs becomes unhealthy.

`docker compose up --wait` fails if any container is unhealthy at its end, but a lab must start with an evicted,
quarantined or wiped node. So the `ready` service exempts such nodes from the check for EXEMPT_S.
"""

import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

FILE: Final = Path("/tmp/health")
REFRESH_S: Final = 1
VALID_S: Final = 10
NOTICED_S: Final = 7
"""The time until Docker shows a node as healthy again: REFRESH_S, the interval in compose.yaml, and the check."""
EXEMPT_S: Final = NOTICED_S + 8


def write(file: Path, state: str, *, healthy: bool) -> None:
    """Replace a node's health file. Raises OSError."""
    until = int(time.time()) + VALID_S if healthy else 0
    new = file.with_suffix(".new")
    new.write_text(f"{until} {state}\n", encoding="utf-8")
    new.replace(file)


def exemptions_file(definition: Path) -> Path:
    """Return the list of exempt nodes, which is next to the cluster definition. It exists after the first `up`."""
    return definition.with_name("health-exemptions")


def exempt(definition: Path, nodes: Iterable[int]) -> None:
    """Let these nodes pass the check for the next EXEMPT_S. Raises OSError."""
    exemptions_file(definition).write_text(" ".join(map(str, nodes)), encoding="utf-8")


def is_exempt(definition: Path, node: int) -> bool:
    """Return True if `exempt` has named the node within the last EXEMPT_S. Raises OSError."""
    file = exemptions_file(definition)
    if not file.exists() or time.time() - file.stat().st_mtime > EXEMPT_S:
        return False
    return str(node) in file.read_text(encoding="utf-8").split()
