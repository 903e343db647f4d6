"""Checks that the stored record of Cluster Group is true once a cluster has recovered."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from model.cluster.core_groups import PENDING_STATES, WITNESS
from model.cluster.vocabulary import ResourceState
from node.core.quorum.witness import HoldState

if TYPE_CHECKING:
    from sim.world.machine import Machine


def core_group_problems(machines: Iterable[Machine]) -> list[str]:
    """Return what the leader's record of Cluster Group gets wrong or has not finished. Other checks need a leader."""
    running = [machine for machine in machines if machine.alive]
    leaders = (machine for machine in running if machine.core.state.leads)
    leader = max(leaders, key=lambda machine: machine.core.state.term, default=None)
    if leader is None or not leader.core.replica.database.record.exists:
        return []
    database = leader.core.replica.database
    core = database.core
    found = []
    if core.owner != leader.node or core.moving_to:
        found.append(f"Cluster Group has not settled on the leader, {leader.name}")
    for resource in core.resources:
        exists = resource.key != WITNESS or database.has_witness
        if exists and (resource.failing or resource.state in PENDING_STATES):
            found.append(f"{resource.key} is still {resource.state.name}")
    witnesses = (machine.core.witness for machine in running)
    is_held = any(witness is not None and witness.hold is HoldState.HELD for witness in witnesses)
    state = core.resource(WITNESS).state
    if database.has_witness and is_held != (state is ResourceState.ONLINE):
        found.append(f"the witness is {state.name}, but {'a' if is_held else 'no'} node holds it")
    if core.witness_is_stopped and leader.core.state.log.configuration.witness:
        found.append("the witness is offline, but has a vote")
    return found
