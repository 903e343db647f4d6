"""Shut down the guests of real VMs before their hosts stop, and tell the user about every guest that lost its power.

No command predicts a power cut. `reporting_power_cuts` compares the guests before and after the command, and a guest
that has gone counts as shut down only if its node has recorded that. A lab without real VMs is not queried.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from hvcluster.v1 import console_pb2
from model.cluster.real_policy import REAL_SHUTDOWN_S
from model.cluster.vocabulary import GUEST_SHUTDOWN, GroupState, NodeId, OfflineAction
from model.errors import Failure
from model.history.brief import with_node_names
from model.history.fact_codes import FactCode
from model.history.facts import FactKind
from model.history.recorded import RecordedFact
from model.status.view import RunPhase
from model.values import replace
from model.vms.unclustered import stop_action
from orchestrator.driver.state import ProcessState
from orchestrator.observe.events import records
from orchestrator.observe.observer import BUSY_TIMEOUT_S, Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult, Progress, no_progress
from orchestrator.waiting import waiting_for
from runtime.rpc import channels

ROUNDS: Final = 2
"""The second round of shutdowns finds the guests that started or migrated during the first."""
_CAUSES_WITHOUT_LOSS: Final = ("shutdown", GUEST_SHUTDOWN, "moved", "saved")
_POWERED: Final = (RunPhase.RUNNING, RunPhase.PAUSED, RunPhase.STOPPING)


class RunningGuest(NamedTuple):
    """One instance of a real VM."""

    vm: str
    fencing_token: int
    node: NodeId


async def shut_down_guests(observer: Observer, progress: Progress = no_progress) -> None:
    """Shut down all guests in parallel, except those whose VM is set to be turned off. Stop the nodes next.

    The cluster database is not changed, so this needs no quorum, and the VMs start again with the cluster.
    """
    if not observer.driver.definition.real_vms:
        return
    asked: set[RunningGuest] = set()
    for _ in range(ROUNDS):
        snapshot = await observer.poll_all()
        turned_off = {vm.name for vm in snapshot.definition.groups if stop_action(vm) is OfflineAction.TURN_OFF}
        reachable = {guest for guest in _running(snapshot) if guest.node in snapshot.replies}
        guests = sorted(guest for guest in reachable - asked if guest.vm not in turned_off)
        if not guests:
            return
        asked.update(guests)
        progress(f"shutting down {', '.join(guest.vm for guest in guests)}")
        await asyncio.gather(*(_shut_down(observer, guest) for guest in guests))


async def _shut_down(observer: Observer, guest: RunningGuest) -> None:
    """Ask a guest's node to shut it down. A failed call leaves no record of a shutdown, and so is reported later."""
    address = (await observer.driver.addresses()).nodes.get(guest.node)
    if address is None:
        return
    request = console_pb2.GuestShutdownRequest(vm=guest.vm, fencing_token=guest.fencing_token)
    with waiting_for(f"the guest of {guest.vm} to shut down, for up to {REAL_SHUTDOWN_S} s"):
        await channels.unary(observer.console_stub(address).ShutDown, request, REAL_SHUTDOWN_S + BUSY_TIMEOUT_S)


async def reporting_power_cuts(
    observer: Observer, command: Callable[[], Awaitable[OperationResult]]
) -> OperationResult:
    """Run a command, and add a warning to its result or Failure for each guest that lost its power meanwhile."""
    if not observer.driver.definition.real_vms:
        return await command()
    before = await observer.poll()
    try:
        done = await command()
    except Failure as error:
        text = "\n".join([error.text, *await power_cuts_since(observer, before)])
        raise error.reworded(text, error.remedy) from None
    return replace(done, warnings=(*done.warnings, *await power_cuts_since(observer, before)))


async def power_cuts_since(observer: Observer, before: Snapshot) -> list[str]:
    """Return a warning for each guest that has lost its power since `before`, or has begun to stop and still may."""
    after = await observer.poll()
    warnings = await _warnings(observer, before, after)
    for guest in sorted(_stopping(after) - _stopping(before)):
        warnings.append(
            f"{guest.vm} is still stopping; if it is turned off, not shut down, data that its guest has not yet "
            "written is lost (`hvc log` will show which)"
        )
    return warnings


async def power_cuts_at_stop(observer: Observer, before: Snapshot) -> list[str]:
    """Return the warnings for stopping every node now. This is for containers, whose logs cannot be read afterwards."""
    if not before.definition.real_vms:
        return []
    return await _warnings(observer, before, replace(before, replies={}, members=()))


def _stopping(snapshot: Snapshot) -> set[RunningGuest]:
    """Return the guests that have power, although the cluster has decided to stop or restart them."""
    guests = set()
    for guest in _running(snapshot):
        group = snapshot.group(guest.vm)
        if group is None:
            continue
        restarts = group.owner == guest.node and group.fencing_token > guest.fencing_token
        stops_to_move = bool(group.moving_to) and group.move_type != "live"
        if restarts or stops_to_move or not group.desired_online:
            guests.add(guest)
    return guests


async def _warnings(observer: Observer, before: Snapshot, after: Snapshot) -> list[str]:
    if not before.replies and _live_nodes(before) - _live_nodes(after):
        return ["no node was responding, so any guest on the stopped nodes was turned off, not shut down"]
    if _running(before) == _running(after):
        return []
    recorded = await records.read(observer)
    guests = _running(before)
    for fact in recorded.facts:  # a rolling update starts and stops a guest several times
        is_new = fact.node in before.replies and fact.sequence > before.replies[fact.node].last_fact
        if is_new and fact.kind == FactKind.VM_ONLINE.name and fact.about["group"] in before.definition.real_vms:
            guests.add(_subject(fact))
    warnings = (_warning(guest, recorded, after) for guest in sorted(guests - _running(after)))
    return list(dict.fromkeys(filter(None, warnings)))


def _warning(guest: RunningGuest, recorded: records.Records, after: Snapshot) -> str:
    """Return the warning for a guest that `after` does not show, or "" if its memory was kept or it has shut down."""
    facts = [fact for fact in recorded.facts if fact.about.get("group") == guest.vm]
    stops = (fact for fact in facts if fact.kind in (FactKind.GUEST_STOPPED.name, FactKind.VM_STOPPED.name))
    stop = next((fact for fact in stops if _subject(fact) == guest), None)
    resumed = {fact.number("fencing_token") for fact in facts if fact.code == FactCode.RESUMED}
    started = (fact.number("fencing_token") for fact in facts if fact.kind == FactKind.VM_ONLINE.name)
    successor = min((token for token in started if token > guest.fencing_token), default=None)
    host = after.node_name(guest.node)
    if stop is not None:
        if stop.about["cause"] in _CAUSES_WITHOUT_LOSS:
            return ""
        reason = with_node_names(stop.reason, after.definition)
    elif successor in resumed:
        return ""
    elif guest.node in recorded.unread:
        return f"it is unknown whether the guest of {guest.vm} shut down, because the log of {host} cannot be read"
    elif guest.vm not in after.definition.real_vms:
        reason = "it was removed"
    elif guest.node not in _live_nodes(after):
        reason = f"{host} stopped"
    elif _has_restarted(guest, recorded, after):
        reason = f"{host} restarted"
    else:
        return ""
    return f"{guest.vm} was turned off, not shut down, so data that its guest had not yet written is lost ({reason})"


def _has_restarted(guest: RunningGuest, recorded: records.Records, after: Snapshot) -> bool:
    """Return True if a guest had started by the time of its node's reply, which nevertheless does not list it."""
    view = after.replies.get(guest.node)
    if view is None:
        return False
    starts = (fact for fact in recorded.facts if fact.kind == FactKind.VM_ONLINE.name)
    return not any(_subject(fact) == guest and fact.sequence > view.last_fact for fact in starts)


def _subject(fact: RecordedFact) -> RunningGuest:
    return RunningGuest(fact.about["group"], fact.number("fencing_token"), fact.node)


def _live_nodes(snapshot: Snapshot) -> set[NodeId]:
    return {member.node for member in snapshot.members if member.node and member.state is not ProcessState.DEAD}


def _running(snapshot: Snapshot) -> set[RunningGuest]:
    """Return the guests that have power. For a node that is frozen or silent, the cluster database tells."""
    guests: set[RunningGuest] = set()
    for node, view in snapshot.replies.items():
        guests.update(RunningGuest(run.group, run.fencing_token, node) for run in view.runs if run.phase in _POWERED)
    silent = _live_nodes(snapshot) - set(snapshot.replies)
    for group in snapshot.groups:
        if group.owner in silent and group.state is GroupState.ONLINE:
            guests.add(RunningGuest(group.name, group.fencing_token, group.owner))
    return {guest for guest in guests if guest.vm in snapshot.definition.real_vms}
