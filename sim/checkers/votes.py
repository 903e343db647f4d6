"""Checks voter set changes: each affects one voter, only one is pending, and no voter is removed for being slow."""

from typing import TYPE_CHECKING

from model.cluster.core_groups import WITNESS
from model.cluster.force_epochs import epoch_of, first_term, forced_node
from model.cluster.vocabulary import US_PER_MS, NodeId, ResourceState
from model.cluster.votes import Configuration
from node.core.interface.commands import Configure
from node.core.interface.effects import Save
from node.core.interface.messages import Entry

from .committed_log import CommittedLog, CommittedLogs, after
from .survivors import SurvivorChecker
from .witness import WitnessCheckers

if TYPE_CHECKING:
    from sim.world.interface import NodeProcess

    from .exemptions import ExcusingWorld


class VoteChecker:
    """Checks the configuration changes that leaders propose and commit."""

    def __init__(
        self, world: ExcusingWorld, counts: dict[str, int], witnesses: WitnessCheckers, histories: CommittedLogs
    ) -> None:
        self._world = world
        self._violation = world.violation
        self._histories = histories
        self._survivors = SurvivorChecker(world, counts, witnesses)
        self._witnesses = witnesses

    def started(self, machine: NodeProcess) -> None:
        self._survivors.started(machine)

    def saved(self, machine: NodeProcess, save: Save) -> None:
        """Check the configuration changes in a save."""
        changes = [(entry, entry.command) for entry in save.append if isinstance(entry.command, Configure)]
        for _, command in changes:
            self._witnesses.of(command.configuration)  # a new witness is checked from its first write
        for entry, command in changes if machine.core.state.leads else ():
            self._proposed(machine, entry)
            self._check_witness_timeout(machine, command)
            self._keeps_third_vote(machine, entry, command)
            self._offline_witness_gets_no_vote(machine, entry, command)
        if changes:
            self._survivors.check(self._newest_committed(epoch_of(machine.saved.term)))

    def enough(self, nodes: set[NodeId], *, witness: bool) -> Configuration | None:
        """Return the committed voter set if these nodes (and the witness) form a quorum and hold the newest entry."""
        epoch = max(epoch_of(machine.saved.term) for machine in self._world.machines.values())
        return self._survivors.enough(self._newest_committed(epoch), nodes, witness=witness)

    def _proposed(self, machine: NodeProcess, entry: Entry) -> None:
        """Check that the leader has committed an entry of its own term and has no other change pending."""
        state = machine.core.state
        if entry.index <= state.commit or entry.term != state.term:
            return
        if state.log.term_at(state.commit) != state.term:
            raise self._violation(
                f"node {machine.node} changes the voter set before it has committed an entry of its own term"
            )
        waiting = [at for at, _ in state.log._configurations if at > state.commit]
        if len(waiting) > 1:
            raise self._violation(f"node {machine.node} changes the voter set while an earlier change is not committed")

    def _check_witness_timeout(self, machine: NodeProcess, command: Configure) -> None:
        """Check that a slow witness keeps its vote for at least as long as an unresponsive node would."""
        core, now = machine.core, machine.clock()
        failed = command.provisional and command.witness_failed and core.witness is not None
        if failed and core.witness is not None and core.replication.witness_match >= core.state.commit:
            since = now - core.witness.defended_at
            if since < machine.timing.detection:
                raise self._violation(
                    f"node {machine.node} removes the witness's vote only {since / US_PER_MS:.0f} ms after defending it"
                )

    def _keeps_third_vote(self, machine: NodeProcess, entry: Entry, command: Configure) -> None:
        """Check that with two nodes and a witness, a node loses its vote only by operator action or after a wipe."""
        state, database, new = machine.core.state, machine.core.replica.database, command.configuration
        if not command.provisional or entry.term != state.term or entry.index <= state.commit:
            return
        if not machine.core.definition.properties.last_node_keeps_disk_witness:
            return
        before = state.log.quorums_at(entry.index - 1)
        if (
            len(before) > 1
            or not new.witness
            or len(new.voters) != 1
            or database.disk_only
            or not database.uses_witness
        ):
            return
        if self._witnesses.of(new) is not self._witnesses.named(database.witness):
            return  # an operator is replacing the witness
        for voter in before[0].voters:
            member = database.members[voter.node]
            if voter not in new.voters and member.has_vote and member.store == voter.store:
                raise self._violation(f"node {machine.node} leaves fewer than three votes: {command.reason}")

    def _offline_witness_gets_no_vote(self, machine: NodeProcess, entry: Entry, command: Configure) -> None:
        """Check that a witness which the database shows as taken offline has no vote in a new voter set."""
        state, witness = machine.core.state, machine.core.replica.database.core.resource(WITNESS)
        is_proposal = entry.term == state.term and entry.index > state.commit
        is_offline = not witness.wanted and witness.state is ResourceState.OFFLINE
        if is_proposal and is_offline and command.configuration.witness:
            raise self._violation(f"node {machine.node} gives the offline witness a vote: {command.reason}")

    def _newest_committed(self, epoch: int) -> tuple[int, int]:
        """Return the term and index of the newest entry that any node knows to be committed in the force epoch."""
        known = (0, 0)
        if self._histories.begun(first_term(epoch)):
            entry = self._histories.of(first_term(epoch)).last()
            known = (entry.term, entry.index) if entry is not None else known
        for machine in self._world.machines.values():
            state = machine.core.state if machine.alive else None
            if state is not None and epoch_of(state.term) == epoch and state.commit >= state.log.snapshot_index:
                known = max(known, (state.log.term_at(state.commit) or 0, state.commit))
        return known

    def committed(self, entry: Entry, command: Configure, history: CommittedLog, begins: bool) -> None:
        """Check that a committed change affects only one voter.

        The exception is the first change of a force epoch, which leaves the forced node as the only voter. The witness
        is replaced only while it has no vote.
        """
        configuration = command.configuration
        quorums = history.configurations[-1][1]
        old = quorums[0]
        changed = set(old.voters) ^ set(configuration.voters)
        if begins:
            node = forced_node(epoch_of(entry.term))
            if [voter.node for voter in configuration.voters] != [node] or configuration.witness:
                raise self._violation(f"node {node} forced quorum but is not the only voter: {configuration}")
        elif configuration.resource != old.resource:
            if changed or configuration.witness or len(quorums) > 1 or old.witness:
                raise self._violation(f"the witness was replaced while it had a vote: {configuration} after {quorums}")
        elif not command.provisional:
            if configuration != old:
                raise self._violation(
                    f"a configuration became final without being provisional: {configuration} after {quorums}"
                )
        elif len(changed) + (old.witness != configuration.witness) != 1:
            raise self._violation(f"more than one voter changed at once: {old} to {configuration}")
        elif len(quorums) > 1 and configuration != quorums[1]:
            raise self._violation(f"the voter set changes to {configuration} while {quorums} is still provisional")
        history.configurations.append((entry.index, after(quorums, command)))
