"""Invented cluster logs of six weeks, for the picture of the HTML report of `hvc explain`."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

BEGIN: Final = datetime(2025, 2, 4, tzinfo=UTC)
OUTAGE: Final = datetime(2025, 3, 18, 2, 41, 7, tzinfo=UTC)
_DNS: Final = "ERR Cluster network name resource 'Shop' failed registration of one or more associated DNS name(s)."
_BACKUP: Final = (
    "ERR Cluster Shared Volume 'Volume2' ('Disk 2') has entered a paused state because of "
    "'STATUS_CLUSTER_CSV_AUTO_PAUSE_ERROR(c0130021)'."
)
_MIGRATION: Final = "ERR Live migration of 'Virtual Machine Test' failed. Ran out of memory (0x8007000E)."
_REMOVED: Final = "ERR Cluster node 'HV-{}' was removed from the active failover cluster membership."
_ADAPTER: Final = "INFO Cluster has received notification that Adapter Uplink7 is now in a {} state."
_MISSED: Final = "WARN [NETWORK] Missed 40% of the heart beats with node 'HV-{0}' ({0})"
_STEPS: Final = (
    (0, (2,), _ADAPTER.format("disconnected")),
    (4.1, (2,), _MISSED.format(1)),
    (4.3, (1, 3), _MISSED.format(2)),
    (10.2, (2,), _REMOVED.format(1)),
    (10.2, (2,), _REMOVED.format(3)),
    (10.3, (1, 3), _REMOVED.format(2)),
    (10.4, (2,), "ERR The Cluster service is shutting down because quorum was lost."),
    (13, (1,), "INFO Clustered role 'Orders' is moving from cluster node 'HV-2' to cluster node 'HV-3'."),
    (31, (3,), "INFO [RHS] Resource Virtual Machine Orders has come online."),
    (52, (2,), _ADAPTER.format("connected")),
    (71, (2,), "INFO This node has successfully joined the failover cluster 'Contoso'."),
)
"""The seconds after `OUTAGE`, the nodes that log the message, and the message."""


def _messages() -> Iterator[tuple[datetime, tuple[int, ...], str]]:
    for node, text, first, every in (
        (1, _DNS, timedelta(minutes=2), timedelta(minutes=15)),
        (3, _BACKUP, timedelta(hours=23), timedelta(days=1)),
        (2, _MIGRATION, timedelta(days=4, hours=11), timedelta(weeks=1)),
    ):
        for number in range((OUTAGE - BEGIN - first) // every + 1):
            yield BEGIN + first + number * every, (node,), text
    yield BEGIN + timedelta(days=16, hours=14, minutes=7), (1, 2), _REMOVED.format(3)
    for seconds, nodes, text in _STEPS:
        yield OUTAGE + timedelta(seconds=seconds), nodes, text


def write(folder: Path) -> None:
    """Write the logs of three nodes into an existing folder."""
    messages = sorted(_messages())
    for node in (1, 2, 3):
        rows = [f"{at:%Y/%m/%d-%H:%M:%S.%f}"[:-3] + f" {text}\n" for at, nodes, text in messages if node in nodes]
        header = f"Current node: name (HV-{node}) id ({node})\n"
        (folder / f"HV-{node}_cluster.log").write_text(header + "".join(rows), encoding="utf-8")
