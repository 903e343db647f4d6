"""Checks that a group leaves for lack of storage only to a host that has reached the array since the owner lost it.

The times come from the simulated paths, not from what the nodes report.
"""

from typing import TYPE_CHECKING, Final

from model.cluster.vocabulary import US_PER_S
from model.history.fact_codes import FactCode
from node.core.interface.commands import AssignGroup
from node.core.interface.effects import Save

from .exemptions import ExcusingWorld, Exemption
from .time_limits import timings_since

if TYPE_CHECKING:
    from sim.world.interface import NodeProcess


CAUSES: Final = (FactCode.STORAGE_LOST, FactCode.DISK_FAILED)


def check_proposals(world: ExcusingWorld, machine: NodeProcess, save: Save) -> None:
    """Check the assignments that a leader appends to its log. They may commit much later."""
    state = machine.core.state
    if not state.leads:
        return
    for entry in save.append:
        command = entry.command
        if isinstance(command, AssignGroup) and entry.term == state.term:
            _check(world, machine, command)


def _check(world: ExcusingWorld, leader: NodeProcess, command: AssignGroup) -> None:
    group = leader.core.replica.database.groups.get(command.group)
    if group is None or group.owner == command.owner or command.code not in CAUSES:
        return
    owner = world.machines[group.owner]
    lost_at = owner.array_lost_at
    if lost_at is None or not leader.core.node_status.is_alive(leader.core.replica.database.members[group.owner]):
        return  # the owner has storage, or the group has another reason to leave
    # Heartbeats may be this late, so the leader may be acting on an earlier loss.
    detection_us = max(timing.detection for timing in timings_since(world, owner.array_answered_at))
    # If the array has replied through another node, the owner lacked nothing until it noticed the loss.
    had_storage_at = lost_at if owner.redirected_answer_at > lost_at else owner.array_answered_at
    is_recent = world.now - had_storage_at < detection_us
    reached_at = world.machines[command.owner].array_answered_at
    if reached_at < lost_at and not world.excuses(Exemption.RECENT_STORAGE_LOSS, when=is_recent):
        name = world.definition.node_name
        raise world.violation(
            f"{group.name} fails over for lack of storage to {name(command.owner)}, which last reached the array at "
            f"{reached_at / US_PER_S:.1f} s; {name(group.owner)} lost it at {lost_at / US_PER_S:.1f} s"
        )
