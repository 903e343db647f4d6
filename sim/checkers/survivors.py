"""Checks that no configuration change leaves a surviving majority unable to form a cluster.

Only saved state is read, because the survivors may have to restart from it.
"""

from typing import TYPE_CHECKING, Final

from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import NodeId
from model.cluster.votes import Configuration
from node.core.interface.commands import Configure
from node.core.interface.saved_state import SavedState

from .committed_log import Quorums, after
from .exemptions import ExcusingWorld, Exemption
from .witness import WitnessCheckers, WitnessContents

if TYPE_CHECKING:
    from collections.abc import Iterable

    from sim.world.interface import NodeProcess


THE_WITNESS: Final = NodeId(0)
_WITNESS: Final = 1 << THE_WITNESS
MAX_NODES: Final = 6
"""Above this number of nodes, there are too many subsets to check."""


def _bits(nodes: Iterable[NodeId]) -> int:
    """Return a set of nodes as a bitmask, for speed: each configuration change checks hundreds of sets."""
    return sum(1 << node for node in nodes)


class _Log:
    """A node's saved log: its last entry and the configurations in effect at each index."""

    def __init__(self, saved: SavedState, before: _Log | None = None) -> None:
        """Read `saved`, reusing the unchanged part of `before`, an earlier log of the same store."""
        assert saved.snapshot is not None
        snapshot = saved.snapshot
        self.saved = saved
        self.last = (
            (saved.entries[-1].term, saved.entries[-1].index) if saved.entries else (snapshot.term, snapshot.index)
        )
        self.quorums: list[tuple[int, Quorums]] = [(snapshot.index, (snapshot.configuration,))]
        read = 0
        if before is not None and before.saved.snapshot is snapshot:
            old = before.saved.entries
            if saved.entries[: len(old)] == old:
                self.quorums, read = list(before.quorums), len(old)
        for entry in saved.entries[read:]:
            if isinstance(entry.command, Configure):
                self.quorums.append((entry.index, after(self.quorums[-1][1], entry.command)))

    def has(self, term: int, index: int) -> bool:
        """Return True if the log or its snapshot contains the entry."""
        snapshot = self.saved.snapshot
        assert snapshot is not None
        at = index - snapshot.index - 1
        return at < 0 or (at < len(self.saved.entries) and self.saved.entries[at].term == term)

    def term_at(self, index: int) -> int:
        snapshot = self.saved.snapshot
        assert snapshot is not None
        return self.saved.entries[index - snapshot.index - 1].term if index > snapshot.index else snapshot.term


class SurvivorChecker:
    """Checks that any surviving majority of the last committed voter set could form a cluster.

    Whenever a configuration change is saved, the checker tries every subset of the nodes, with and without the witness.
    """

    def __init__(self, world: ExcusingWorld, counts: dict[str, int], witnesses: WitnessCheckers) -> None:
        self._world = world
        self._violation = world.violation
        self._counts = counts
        self._witnesses = witnesses
        self._last_read: dict[NodeId, _Log] = {}

    def started(self, machine: NodeProcess) -> None:
        """Check that a starting node uses the configurations in its store, even in the middle of a change."""
        if machine.saved.snapshot is None:
            return
        saved, counted = _Log(machine.saved).quorums[-1][1], machine.core.state.log.quorums
        if counted != saved:
            raise self._violation(
                f"node {machine.node} starts with configurations {counted}, but its store has {saved}"
            )

    def enough(self, committed: tuple[int, int], here: set[NodeId], *, witness: bool) -> Configuration | None:
        """Return the committed voter set if these nodes (and the witness) form a quorum and hold the newest entry.

        `committed` is the term and index of the newest entry known to be committed.
        """
        logs = self._logs()
        committed = self._committed(logs, committed)
        holders = {node for node, log in logs.items() if log.has(*committed)}
        if not holders:
            return None
        votes = self._last_committed(logs, logs[min(holders)], committed[1])
        known = [logs[node].last for node in here if node in logs]
        stored = self._witnesses.of(votes)
        found = witness and bool(_bits(here) & self._knowing(logs, votes))
        helped = found and (stored.has_copy or max(known) >= stored.last)
        return votes if holders & here and self._quorum(votes, here & set(logs), witness=helped) else None

    def _knowing(self, logs: dict[NodeId, _Log], votes: Configuration) -> int:
        """Return the bitmask of the nodes whose logs name the witness of `votes`. No other node can find it."""
        witness = self._witnesses.of(votes)
        return _bits(node for node, log in logs.items() if self._witnesses.of(log.quorums[-1][1][0]) is witness)

    def _log(self, machine: NodeProcess) -> _Log:
        log = self._last_read.get(machine.node)
        if log is None or log.saved is not machine.saved:
            log = self._last_read[machine.node] = _Log(machine.saved, log)
        return log

    def _logs(self) -> dict[NodeId, _Log]:
        """Return the saved logs. The result is empty while the nodes are in different force epochs."""
        machines = self._world.machines.values()
        logs = {machine.node: self._log(machine) for machine in machines if machine.saved.snapshot is not None}
        epochs = {epoch_of(log.last[0]) for log in logs.values()} | {
            epoch_of(machine.saved.term) for machine in machines
        }
        return logs if len(epochs) == 1 else {}

    def check(self, committed: tuple[int, int]) -> None:
        """Check every set of survivors. `committed` is the term and index of the newest known committed entry."""
        if self._world.excuses(Exemption.TOO_MANY_SURVIVOR_SETS, when=max(self._world.machines) > MAX_NODES):
            return
        logs = self._logs()
        committed = self._committed(logs, committed)
        holders = {node for node, log in logs.items() if log.has(*committed)}
        if not holders:
            return  # quorum was forced, or every store with the entry was wiped
        votes = self._last_committed(logs, logs[min(holders)], committed[1])
        witness, knowing = self._witnesses.of(votes), self._knowing(logs, votes)
        copied = witness.has_copy and witness.last >= committed
        candidates = [(log.last, log.quorums[-1][1], node) for node, log in logs.items()]
        if copied:
            on_witness = self._on_witness(logs, witness)
            if on_witness is None:
                return  # no node has the witness's newest entry
            candidates.append((witness.last, on_witness, THE_WITNESS))
        self._counts["survivor checks"] = self._counts.get("survivor checks", 0) + 1
        casting, holding = self._casting(votes), _bits(holders) | (_WITNESS if copied else 0)
        ways, all_voters = self._ways(logs, candidates, witness), _bits(logs) | _WITNESS
        for here in range(2, all_voters + 1):
            if here & _WITNESS and not here & knowing:
                continue
            enough = not here & ~all_voters and here & holding and (here & casting).bit_count() >= votes.quorum
            if enough and not any(here & one and (here & gets).bit_count() >= needs for one, gets, needs in ways):
                self._stranded({node for node in logs if here >> node & 1}, bool(here & _WITNESS), votes, logs)

    def _stranded(self, here: set[NodeId], witness: bool, votes: Configuration, logs: dict[NodeId, _Log]) -> None:
        survivors = " and ".join([f"node {node}" for node in sorted(here)] + ["the witness"] * witness)
        known = "; ".join(f"node {node}: {logs[node].quorums[-1][1]}" for node in sorted(here))
        raise self._violation(
            f"if only {survivors} survived, they could not form a cluster, although they have a majority of the "
            f"last committed voter set, {votes}, and the newest entry; votes in their logs: {known}"
        )

    def _on_witness(self, logs: dict[NodeId, _Log], witness: WitnessContents) -> Quorums | None:
        """Return the configurations in the witness's log, read from a node that has the witness's newest entry."""
        term, index = witness.last
        source = next((log for log in logs.values() if log.has(term, index)), None)
        if source is None:
            return None
        return next((quorums for at, quorums in reversed(source.quorums) if at <= index), None)

    def _committed(self, logs: dict[NodeId, _Log], known: tuple[int, int]) -> tuple[int, int]:
        """Return the newest entry that a quorum has saved, even if no node knows that yet."""
        newest = max(logs.values(), key=lambda log: log.last, default=None)
        if newest is None:
            return known
        for index in range(newest.last[1], known[1], -1):
            term = newest.term_at(index)
            have = {node for node, log in logs.items() if log.has(term, index)}
            quorums = newest.quorums[-1][1]
            witness = self._witnesses.of(quorums[0]).held(index, term)
            if any(self._quorum(votes, have, witness=witness) for votes in quorums):
                return term, index
        return known

    def _last_committed(self, logs: dict[NodeId, _Log], newest: _Log, until: int) -> Configuration:
        """Return the newest configuration that a majority of its own voters has saved."""
        for at, quorums in reversed(newest.quorums):
            if at > until:
                continue
            term = newest.term_at(at)
            have = {node for node, log in logs.items() if log.has(term, at)}
            concluded = len(quorums) == 1  # a final configuration counts even if a store that held it is wiped later
            if concluded or self._quorum(quorums[0], have, witness=self._witnesses.of(quorums[0]).held(at, term)):
                return quorums[0]
        return newest.quorums[0][1][0]

    def _ways(
        self,
        logs: dict[NodeId, _Log],
        candidates: list[tuple[tuple[int, int], Quorums, NodeId]],
        witness: WitnessContents,
    ) -> list[tuple[int, int, int]]:
        """Return each way to win an election as (candidate's bit, bitmask of its voters, votes needed)."""
        ways: list[tuple[int, int, int]] = []
        for last, quorums, node in candidates:
            willing = _bits([other for other, log in logs.items() if log.last <= last])
            willing |= _WITNESS if witness.last <= last and self._witnesses.of(quorums[0]) is witness else 0
            ways += [(1 << node, willing & self._casting(votes), votes.quorum) for votes in quorums]
        return ways

    def _casting(self, votes: Configuration) -> int:
        """Return the bitmask of the voters whose stores have not been wiped."""
        machines = self._world.machines
        nodes = _bits([voter.node for voter in votes.voters if machines[voter.node].saved.store == voter.store])
        return nodes | (_WITNESS if votes.witness else 0)

    def _quorum(self, votes: Configuration, nodes: set[NodeId], *, witness: bool) -> bool:
        machines = self._world.machines
        cast = sum(1 for v in votes.voters if v.node in nodes and machines[v.node].saved.store == v.store)
        return cast + (votes.witness and witness) >= votes.quorum
