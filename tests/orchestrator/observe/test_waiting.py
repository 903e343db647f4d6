"""A wait shows what it waits for, and ends with the reason when that can no longer happen."""

import asyncio
import math
from collections.abc import Callable
from types import SimpleNamespace
from typing import cast

import pytest

from frontends.cli.terminal.options import timeout_or_default
from model.cluster.policy import GroupSet
from model.cluster.vocabulary import (
    FencingToken,
    GroupState,
    LunId,
    NodeId,
    NodeState,
    NodeStatus,
    PathName,
    ResourceState,
    VolumeState,
)
from model.errors import Exit, Failure
from model.status.view import GroupView, PathView, ProblemView, RunView, View, VolumeView
from model.storage.space import Space
from model.values import replace
from orchestrator import waiting
from orchestrator.driver.driver import Driver
from orchestrator.driver.state import ProcessState
from orchestrator.observe import observer, obstacles
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from tests.support.snapshots import answer, snapshot, with_group, with_node

Change = Callable[[View], View]
PATH = PathName("A")


class Scripted(Observer):
    """Returns the given snapshots in turn, and repeats the last."""

    def __init__(self, *snapshots: Snapshot) -> None:
        definition = snapshots[0].definition
        super().__init__(cast("Driver", SimpleNamespace(definition=definition, initial_definition=definition)))
        self._snapshots = list(snapshots)

    async def poll(self, seen_by: NodeId | None = None) -> Snapshot:
        return self._snapshots.pop(0) if len(self._snapshots) > 1 else self._snapshots[0]


@pytest.fixture(autouse=True)
def no_grace_period(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(observer, "OBSTACLE_S", 0.0)
    monkeypatch.setattr(observer, "NO_QUORUM_S", 0.0)
    monkeypatch.setattr(waiting, "INTERVAL_S", 0.0)


def lab(*changes: Change) -> Snapshot:
    """Return a healthy lab, with `changes` applied to every node's reply."""
    replies = []
    for node in (1, 2, 3):
        runs = (RunView("D1", FencingToken(2)),) if node == 2 else ()
        reply = replace(with_group(answer(node, []), desired_online=True), runs=runs, paths=(PathView(PATH, True),))
        for change in changes:
            reply = change(reply)
        replies.append(reply)
    return snapshot(*replies)


def with_processes(state: ProcessState, pid: int, *nodes: int) -> Snapshot:
    healthy = lab()
    members = tuple(
        replace(member, state=state, pid=pid) if member.node in nodes else member for member in healthy.members
    )
    return replace(healthy, members=members, replies={n: r for n, r in healthy.replies.items() if n not in nodes})


def paused(reply: View) -> View:
    return with_node(reply, 3, state=NodeState.PAUSED)


def quarantined(reply: View) -> View:
    return with_node(reply, 3, status=NodeStatus.QUARANTINED)


def no_quorum(reply: View) -> View:
    return replace(reply, quorum=False)


def no_path(reply: View) -> View:
    return replace(reply, paths=(PathView(PATH, False),))


def starting(reply: View) -> View:
    return with_group(reply, state=GroupState.PENDING)


def offline(reply: View) -> View:
    return with_group(reply, state=GroupState.OFFLINE, desired_online=False)


def removed(reply: View) -> View:
    return replace(reply, groups=())


def failed(retry_in_ms: int | None) -> Change:
    problem = ProblemView("why", None if retry_in_ms is None else retry_in_ms * 1000)
    return lambda reply: replace(reply, groups=(GroupView("D1", GroupState.FAILED, problem=problem),))


@pytest.mark.parametrize(
    ("state", "remedy"),
    [
        (lab(paused), "hvc resume HyperV-3"),
        (lab(quarantined), "hvc start HyperV-3 --clear-quarantine"),
        (lab(failed(None)), "hvc online D1"),
        (lab(failed(3_600_000)), "hvc online D1"),
        (lab(failed(0)), "hvc online D1"),
        (with_processes(ProcessState.FROZEN, 7, 3), "hvc thaw HyperV-3"),
        (with_processes(ProcessState.DEAD, 7, 3), "hvc start HyperV-3"),
    ],
)
async def test_wait_for_health_ends_with_the_remedy_if_only_an_operator_can_help(state: Snapshot, remedy: str) -> None:
    with pytest.raises(obstacles.Blocked, match=f"`{remedy}`"):
        await Scripted(state).until_healthy(60)


@pytest.mark.parametrize(
    "state",
    [
        pytest.param(lab(failed(5_000)), id="a retry is due in time"),
        pytest.param(lab(failed(0), no_path), id="the nodes are reconnecting to the array"),
        pytest.param(lab(paused, no_quorum), id="the database may be out of date"),
        pytest.param(with_processes(ProcessState.DEAD, 0, 3), id="a process has not been started yet"),
    ],
)
def test_problem_that_may_pass_is_no_obstacle(state: Snapshot) -> None:
    assert state.unhealthy()
    assert obstacles.to_health(state, 60) == {}


@pytest.mark.parametrize(
    ("after", "state", "blocked"),
    [(("db",), GroupState.OFFLINE, False), (("db",), GroupState.FAILED, True), ((), GroupState.OFFLINE, True)],
)
def test_late_retry_is_no_obstacle_for_a_group_that_waits_for_a_set(
    after: tuple[str, ...], state: GroupState, blocked: bool
) -> None:
    waits = lab(lambda reply: with_group(reply, state=state, problem=ProblemView("", 600_000_000)))
    sets = (GroupSet("db", ()), GroupSet("web", ("D1",), after))
    waits = replace(waits, definition=replace(waits.definition, sets=sets))
    assert bool(obstacles.to_start(["D1"])(waits, 30)) == blocked


def test_paused_node_ends_a_start_only_once_the_vms_run() -> None:
    assert obstacles.remaining(lab(paused, starting), 60) == {}
    assert list(obstacles.remaining(lab(paused), 60)) == ["HyperV-3"]


@pytest.mark.parametrize(("change", "text"), [(offline, "taken offline"), (removed, "removed"), (failed(None), "why")])
def test_wait_for_a_vm_is_obstructed_only_by_that_vm(change: Change, text: str) -> None:
    assert obstacles.to_start(["D1"])(lab(paused, starting), 60) == {}
    assert text in obstacles.to_start(["D1"])(lab(change), 60)["D1"]


@pytest.mark.parametrize("pid", [7, 0], ids=["processes", "containers"])
async def test_wait_ends_when_the_lab_is_stopped(pid: int) -> None:
    stopped = with_processes(ProcessState.DEAD, pid, 1, 2, 3)
    with pytest.raises(Failure, match="was stopped while this command was waiting for the move") as raised:
        await Scripted(lab(), stopped).until(lambda _: False, "the move", math.inf)
    assert raised.value.status is Exit.NOT_FOUND


async def test_wait_in_a_container_continues_while_no_port_can_be_reached() -> None:
    """The container may be cut off from the lab, or the machine may be busy."""
    dead = with_processes(ProcessState.DEAD, 0, 1, 2, 3)
    unreached = replace(dead, members=tuple(replace(member, is_inferred=True) for member in dead.members))
    states = iter((False, False, True))
    assert (await Scripted(lab(), unreached, lab()).until(lambda _: next(states), "the move", 60)).quorum


async def test_lab_that_is_about_to_start_is_waited_for() -> None:
    planned = with_processes(ProcessState.DEAD, 0, 1, 2, 3)
    assert (await Scripted(planned, lab()).until(lambda now: now.quorum, "quorum", 60)).quorum


async def test_wait_for_an_operation_ends_without_quorum() -> None:
    with pytest.raises(Failure, match="no quorum") as raised:
        await Scripted(lab(no_quorum)).until(lambda _: False, "the drain", math.inf, needs_quorum=True)
    assert raised.value.status is Exit.UNREACHABLE


async def test_each_reason_is_shown_once() -> None:
    shown: list[str] = []
    states = Scripted(lab(no_quorum), lab(no_quorum), lab(starting), lab(starting), lab())
    with waiting.reporting(shown.append):
        await states.until(lambda now: not now.unhealthy(), "D1", 60)
        await asyncio.sleep(0.01)  # a timer that outlived the wait would fire now
    assert shown == ["waiting for D1 (no quorum)", "waiting for D1 (D1 is pending)"]


@pytest.mark.parametrize(
    ("state", "lun", "blocked"),
    [
        (ResourceState.OFFLINE, 2, True),
        (ResourceState.FAILED, 2, True),
        (ResourceState.ONLINE_PENDING, 2, False),
        (ResourceState.FAILED, 3, False),
    ],
)
def test_wait_for_a_vm_ends_if_its_volume_needs_an_operator(state: ResourceState, lun: int, blocked: bool) -> None:
    volume = VolumeView("Volume1", LunId(lun), VolumeState.UNAVAILABLE, FencingToken(1), NodeId(1), Space(8), state)
    now = lab(starting, lambda reply: replace(with_group(reply, lun=LunId(2)), volumes=(volume,)))
    text = obstacles.to_start(["D1"])(now, 60).get("D1", "")
    assert ("`hvc volume online Volume1`" in text) is blocked


@pytest.mark.parametrize(("after", "timeout_s"), [((), 60), (("db",), 120)])
async def test_default_timeout_outlasts_a_start_order(after: tuple[str, ...], timeout_s: float) -> None:
    """GroupDependencyTimeout is 600 s, and the lab runs ten times as fast."""
    sets = (GroupSet("db", ()), GroupSet("web", ("D1",), after))
    driver = cast("Driver", SimpleNamespace(definition=replace(lab().definition, sets=sets)))
    assert await timeout_or_default(None, driver) == timeout_s
