"""Checks that leases rest on guarantees that the voters have saved, also while the timing changes (decision 0078).

A violation becomes a second leader only if a fault hits within a round trip, so the cause is checked by itself.
"""

from typing import TYPE_CHECKING

from model.cluster.vocabulary import US_PER_MS, Instant
from model.cluster.votes import Voter
from node.core.interface.messages import Heartbeat

if TYPE_CHECKING:
    from sim.world.interface import NodeProcess
    from sim.world.world import World


def saved_guarantee_us(world: World, machine: NodeProcess) -> int:
    """Return for how long a node would reject candidates after a restart."""
    return machine.saved.guarantee_us or world.initial_guarantee_us


def check_heartbeat(world: World, machine: NodeProcess, beat: Heartbeat) -> None:
    """Check that a heartbeat guarantees no more than its sender has saved, and that a leader relies on no more."""
    saved_us = saved_guarantee_us(world, machine)
    if beat.guarantee_us > saved_us:
        raise world.violation(
            f"node {machine.node} guarantees a sticky time of {beat.guarantee_us // US_PER_MS} ms, "
            f"but its store has {saved_us // US_PER_MS} ms"
        )
    if machine.past_timings and machine.core.state.leads:
        check_leases(world)


def check_leases(world: World) -> None:
    """Check that no leader relies on a node of its term for longer than that node's store guarantees."""
    for leader in world.machines.values():
        if not leader.alive or not leader.core.state.leads:
            continue
        for voter in world.machines.values():
            if voter is not leader and voter.saved.term == leader.core.state.term:
                _check_lease(world, leader, voter)


def _check_lease(world: World, leader: NodeProcess, machine: NodeProcess) -> None:
    quorum = leader.core.quorum
    voter = Voter(machine.node, machine.saved.store)
    saved_us = saved_guarantee_us(world, machine)
    free_at = Instant(max(leader.clock(), quorum._echoed_at(voter) + saved_us))
    if quorum._is_bound(voter, free_at):
        raise world.violation(
            f"the lease of node {leader.node} relies on node {machine.node} for longer than the "
            f"{saved_us // US_PER_MS} ms that it has guaranteed"
        )
