"""Checks that a lab has at most one cluster, and that nothing of a cluster is left on bare hosts.

The checker follows the commands and the replies, not the database's own record. The Raft checker shows that all hosts
apply the same commands.
"""

from collections.abc import Iterator, Sequence

from model import operations as op
from model.cluster.core_groups import CoreGroups
from node.core.database.database import Database
from node.core.interface.commands import Command, CreateCluster, DestroyCluster
from node.core.interface.requests import Outcome


class OneClusterChecker:
    """Follows one committed log."""

    def __init__(self, database: Database) -> None:
        self._clusters = [database.record.name] if database.record.exists else []

    def problems(self, commands: Sequence[Command], database: Database) -> Iterator[str]:
        """Yield what is wrong after the commands of one entry have been applied to `database`."""
        for command in commands:
            if isinstance(command, DestroyCluster):
                self._clusters.clear()
            elif isinstance(command, CreateCluster):
                self._clusters.append(command.name)
        stored = [database.record.name] if database.record.exists else []
        if len(self._clusters) > 1:
            yield f"there are two clusters: {self._clusters}"
        elif stored != self._clusters:
            yield f"the database has the clusters {stored}, but the log has {self._clusters}"
        elif not stored:
            yield from (f"bare hosts still have {remnant}" for remnant in _remnants(database))

    def false_result(self, operation: op.Operation, result: Outcome) -> str:
        """Return why the result in the latest entry is not true, or ""."""
        match operation:
            case op.NewCluster() if result.ok:
                is_true = self._clusters == [operation.name]
            case op.NewCluster() if result.code == "exists":
                is_true = bool(self._clusters)
            case op.RemoveCluster() if result.ok or result.code == "no-cluster":
                is_true = not self._clusters
            case _:
                return ""
        return "" if is_true else f"the result {result.text!r} is false: the clusters are {self._clusters}"


def _remnants(database: Database) -> list[str]:
    staying = [host for host in database.members.values() if not host.retiring]
    found = {
        "a witness": database.has_witness or database.witness is not None,
        "a core group": database.core != CoreGroups(),
        "a clustered role": any(role.clustered for role in database.definitions),
        "Available Storage": database.disks.available,
        "an online volume": any(not volume.is_down for volume in database.volumes.values()),
        "rules or properties": database.rules or database.sets or database.changes,
        "an excluded node": any(host.outside or host.paused or host.quarantined for host in staying),
    }
    return [name for name, is_left in found.items() if is_left]
