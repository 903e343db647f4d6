"""How a VM is taken offline for a planned move or according to its OfflineAction.

These are pure functions of the database and the group's policy. The time to save a VM depends only on its memory size.

Source: "OfflineAction" in the Failover Cluster API reference.
"""

from collections.abc import Sequence
from typing import Final

from model.cluster.move_types import saving_us
from model.cluster.properties import Properties
from model.cluster.vocabulary import NO_NODE, MoveKind, OfflineAction
from model.values import Value, replace
from model.vms import unclustered
from node.core.database.records import Group
from node.core.interface.commands import Batch, BeginMove, Command, Configure, MoveTogether, SingleCommand


class Ending(Value):
    """How to stop a VM.

    `graceful` is False for a power-off. `forced` drops queued requests. A nonzero `saving_us` saves the VM's state.
    """

    graceful: bool
    forced: bool = False
    saving_us: int = 0


POWER_OFF: Final = Ending(False)


def downgrade_live_moves(commands: Sequence[Command], properties: Properties) -> tuple[Command, ...]:
    """Return `commands` with live migrations replaced by quick ones if the cluster does not support live migration."""
    if properties.migrates_live:
        return tuple(commands)
    why = f"using quick migration because {properties.profile} does not support live migration in a workgroup"

    def quick(move: BeginMove) -> BeginMove:
        return replace(move, kind=MoveKind.QUICK, cause=f"{move.cause}; {why}") if move.kind is MoveKind.LIVE else move

    def single(command: SingleCommand) -> SingleCommand:
        if isinstance(command, MoveTogether):
            return MoveTogether(tuple(map(quick, command.moves)))
        return quick(command) if isinstance(command, BeginMove) else command

    def entry(command: Command) -> Command:
        if isinstance(command, Batch):
            return Batch(tuple(map(single, command.commands)))
        return command if isinstance(command, Configure) else single(command)

    return tuple(map(entry, commands))


def ending_of(group: Group | None, time_scale: float, *, moves: bool = True) -> Ending:
    """Return how to stop a group's VM: as its planned move requires (if `moves` is set), or as an operator asked.

    Otherwise OfflineAction applies or, to a VM without a role, AutomaticStopAction.
    """
    if group is None:
        return Ending(True)
    action = unclustered.stop_action(group.definition) if group.power.stop is None else group.power.stop
    if moves and group.moving_to != NO_NODE and group.desired:
        live = group.move_kind is MoveKind.LIVE  # the other kinds share their values with OfflineAction
        action = OfflineAction.SHUTDOWN if live else OfflineAction(group.move_kind)
    match action:
        case OfflineAction.TURN_OFF:
            return POWER_OFF
        case OfflineAction.SAVE:
            return Ending(True, saving_us=saving_us(group.definition, time_scale))
        case OfflineAction.SHUTDOWN:
            return Ending(True)
        case OfflineAction.SHUTDOWN_FORCE:
            return Ending(True, forced=True)
