"""What if: branches of a running lab or of a history, played in the simulator, and what came of each."""

from __future__ import annotations

import asyncio
import bisect
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from dataclasses import dataclass, replace
from multiprocessing import get_context
from typing import Final

from frontends.api.feed.playback import Playback, Reel
from frontends.api.feed.scene import Scene
from frontends.console.feed.recordings import History, Recording, recorded
from frontends.console.feed.shown import Shown
from model.cluster.definition import EXTENT_BLOCKS, ClusterDefinition, Extent
from model.cluster.vocabulary import US_PER_S
from model.scenario.faults import Fault, FaultKind
from orchestrator.errors import Exit, Failure
from sim.scenario.branches import Branch, Change, branch_point_after, play_all
from sim.world.interface import InvariantViolation

FOR_S: Final = 300.0
"""How long a branch is followed, times time_scale: since 2016, an isolated host keeps its VMs for 240 s."""
_SERVES: Final = ("Online", "Unmonitored")


@dataclass(frozen=True, slots=True)
class GroupEnd:
    """Where a VM or role is at the end of a branch, and how long it was away since the branch began, in seconds.

    `state` is "Away" where nobody has recorded yet that it ended with its host.
    """

    name: str
    owner: str
    state: str
    away_s: float


@dataclass(frozen=True, slots=True)
class Played:
    """A branch as pages show it. `problem`: the invariant that broke, "" for none."""

    reel: Reel
    began_us: int
    ended_us: int
    groups: tuple[GroupEnd, ...]
    problem: str

    def after(self, seconds: float) -> Scene:
        """How it was so long after the branch began."""
        until = self.began_us + int(seconds * US_PER_S)
        return self.reel.after(bisect.bisect_right(self.reel.facts, until, key=lambda fact: fact.wall_us))


def beginning(shown: Shown) -> int:
    """After how many facts branches begin if nobody says: now, or where nothing was wrong yet."""
    return shown.undisturbed if isinstance(shown, Recording) else len(shown.reel.facts)


def interesting(shown: Shown, scene: Scene, hosts: Sequence[str]) -> str:
    """The host whose death tells most: one that has a VM, and to which nothing happens in the history anyway."""
    hit = {each.fault.target for each in shown.start.faults} if isinstance(shown, History) else set()
    owners = {look["owner"] for look in scene["groups"].values()}
    return min(hosts, key=lambda name: (name in hit, name not in owners), default="")


async def play(shown: Shown, at: int, changes: Sequence[Change]) -> list[Played]:
    """Branch off when `at` facts had been recorded. Raises Failure when the simulator cannot answer.

    It computes in a process of its own, which ends with the answer, and which nobody waits for who has left.
    """
    scene = shown.reel.after(at) if at < len(shown.reel.facts) else shown.scene
    running, pool = asyncio.get_running_loop(), ProcessPoolExecutor(1, mp_context=get_context("spawn"))
    try:
        if isinstance(shown, History):
            instant = shown.reel.facts[at - 1].wall_us if at else 0
            start = replace(shown.start, at_us=instant)
        else:
            start = await running.run_in_executor(
                pool, branch_point_after, placed(shown.definition, scene), deviations(scene)
            )
        length = int(FOR_S * shown.definition.properties.time_scale * US_PER_S)
        branches = await running.run_in_executor(pool, play_all, start, changes, length)
    except (OSError, BrokenProcessPool) as error:
        raise Failure(Exit.FAILED, f"the simulator's process did not answer: {error}", "try again") from None
    except InvariantViolation as error:
        remedy = "the branches of another instant may be played"
        raise Failure(Exit.FAILED, f"an invariant broke on the way to where the lab is: {error}", remedy) from None
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
    return [told(branch) for branch in branches]


def placed(definition: ClusterDefinition, scene: Scene) -> ClusterDefinition:
    """The lab as it would be made anew with every VM where it is now.

    Disks on shared volumes get the default size: the simulator keeps a volume in memory.
    """
    ids = {node.name: node.id for node in definition.nodes}
    groups = tuple(
        replace(
            each,
            owner=ids.get(scene["groups"][each.name]["owner"]),
            extent=each.extent and Extent(1 + index * EXTENT_BLOCKS, EXTENT_BLOCKS),
        )
        for index, each in enumerate(definition.groups)
    )
    nodes = tuple(replace(each, outside=scene["nodes"][each.name]["state"] == "Evicted") for each in definition.nodes)
    return replace(definition, groups=groups, nodes=nodes)


def deviations(scene: Scene) -> list[Fault]:
    """What has to happen to a lab that is well before it is as in this scene."""
    found = [Fault(FaultKind.OFFLINE, name) for name, look in scene["groups"].items() if look["state"] == "Offline"]
    for name, look in scene["nodes"].items():
        found += [Fault(FaultKind.PAUSE, name)] if look["state"] == "Paused" else []
        for wire in look["cut"]:
            kind, _, one = wire.partition(":")
            found.append(Fault(_CUTS[kind], name, link=one))
    found += [
        Fault(FaultKind.BUS_KILL, bus[4:])
        for bus, life in scene["processes"].items()
        if bus[:4] == "bus-" and life == "dead"
    ]
    for name, look in scene["nodes"].items():
        if look["process"] == "frozen":
            found.append(Fault(FaultKind.FREEZE, name))
        elif look["process"] == "dead" or (look["state"] == "Down" and look["process"] != "running"):
            found.append(Fault(FaultKind.KILL, name))
    return found + [Fault(FaultKind.SAN_KILL)] * (scene["processes"].get("san") == "dead")


_CUTS: Final = {"bus": FaultKind.CUT_BUSES, "array": FaultKind.CUT_ARRAY, "network": FaultKind.CUT_NETWORK}


def told(branch: Branch) -> Played:
    """A branch in the form in which running labs are shown."""
    reel = Reel(branch.definition, recorded(branch.definition, branch.facts, branch.performed))
    groups = _ends(reel, branch.began_us, branch.ended_us)
    return Played(reel, branch.began_us, branch.ended_us, groups, branch.problem)


def _ends(reel: Reel, began_us: int, ended_us: int) -> tuple[GroupEnd, ...]:
    """Follow every group from one instant to another."""
    playback, away = Playback(reel.definition), dict.fromkeys((group.name for group in reel.definition.groups), 0)
    since = began_us
    for fact in reel.facts:
        if fact.wall_us > since:
            for name in away:
                away[name] += 0 if serves(playback.scene, name) else fact.wall_us - since
            since = fact.wall_us
        playback.apply(fact)
    looks = playback.scene["groups"]
    return tuple(
        GroupEnd(
            name,
            looks[name]["owner"],
            "Away" if looks[name]["state"] in _SERVES and not serves(playback.scene, name) else looks[name]["state"],
            (us + (0 if serves(playback.scene, name) else ended_us - since)) / US_PER_S,
        )
        for name, us in away.items()
    )


def serves(scene: Scene, group: str) -> bool:
    """Whether a VM runs: it is online, and its host neither dead nor frozen."""
    look = scene["groups"][group]
    owner = scene["nodes"].get(look["owner"])
    return look["state"] in _SERVES and owner is not None and owner["process"] not in ("dead", "frozen")
