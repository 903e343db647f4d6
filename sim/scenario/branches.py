"""What if: a history is played again up to an instant, and goes on from there in another way.

The same lab, seed and faults at the same times give the same history: nothing else has to be kept of it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, fields, replace
from typing import Final

from model.cluster.definition import ClusterDefinition, FileWitnessKind
from model.cluster.properties import defaults, with_values
from model.cluster.vocabulary import US_PER_S, LunId
from model.history.facts import Fact
from model.scenario.faults import Fault
from model.scenario.scenario import Scenario
from sim.faults.injector import NoSuchTarget
from sim.faults.schedule import ScheduledFault
from sim.world.interface import Broken

from .cluster import OneCluster, TwoClusters

APART_S: Final = 20
"""Between two faults that bring a lab to where it is, times time_scale: each is noticed, and votes have changed."""
LOOK_EVERY_US: Final = US_PER_S // 4


@dataclass(frozen=True, slots=True)
class Start:
    """Where branches leave a history. `scenario`: its lab, whose own steps are not played.

    `faults`: everything that was done to the lab, also after `at_us`, the microseconds since it was switched on.
    """

    scenario: Scenario
    faults: tuple[ScheduledFault, ...]
    at_us: int
    seed: int = 1


@dataclass(frozen=True, slots=True)
class Change:
    """What is otherwise in a branch.

    `faults` happen where it begins. `witness` (none, disk, file share, cloud) and `profile` are so from when the lab
    was switched on; "": as they were. `later`: whether what was done to the lab later happens here as well.
    """

    faults: tuple[Fault, ...] = ()
    witness: str = ""
    profile: str = ""
    later: bool = True


@dataclass(frozen=True, slots=True)
class Branch:
    """What came of it. `problem`: the invariant that broke, "" for none."""

    definition: ClusterDefinition
    facts: tuple[Fact, ...]
    performed: tuple[ScheduledFault, ...]
    began_us: int
    ended_us: int
    problem: str = ""


def play(start: Start, change: Change, for_us: int) -> Branch:
    """Play the history anew with this change, and `for_us` virtual microseconds on from where the branch begins."""
    definition = changed(start.scenario.definition, change)
    story = _Story(replace(start.scenario, definition=definition), start.seed)
    before = [each for each in start.faults if each.at_us <= start.at_us]
    after = [each for each in start.faults if each.at_us > start.at_us] if change.later else []
    now = [ScheduledFault(start.at_us, fault) for fault in change.faults]
    end = start.at_us + for_us
    problem = story.played([*before, *now, *(each for each in after if each.at_us <= end)], end)
    return Branch(definition, story.lab.facts(), tuple(story.performed), start.at_us, story.lab.now, problem)


def play_all(start: Start, changes: Sequence[Change], for_us: int) -> list[Branch]:
    """Several branches of one history."""
    return [play(start, change, for_us) for change in changes]


def brought_to(definition: ClusterDefinition, deviations: Iterable[Fault]) -> Start:
    """A lab that was well and to which all this has happened, one after the other: how a running one is taken up."""
    scenario = Scenario("now", "", definition, ())
    story, scale = _Story(scenario, 1), definition.properties.time_scale
    story.lab.start()
    limit = int(story.lab.healthy_within_s * scale * US_PER_S)
    while story.lab.problems() and story.lab.now < limit:
        story.lab.run_until(story.lab.now + LOOK_EVERY_US)
    for fault in deviations:
        story.lab.run_until(story.lab.now + int(APART_S * scale * US_PER_S))
        story.inject(fault)
    story.lab.run_until(story.lab.now + int(2 * APART_S * scale * US_PER_S))
    return Start(scenario, tuple(story.performed), story.lab.now)


def changed(definition: ClusterDefinition, change: Change) -> ClusterDefinition:
    """The lab with another witness or another version; what its file says of other properties stays."""
    if change.profile:
        was, usual = definition.properties, defaults(definition.properties.profile)
        names = [field.name for field in fields(was) if field.name != "profile"]
        own = {name: getattr(was, name) for name in names if getattr(was, name) != getattr(usual, name)}
        definition = replace(definition, properties=with_values(defaults(change.profile), own))
    if change.witness:
        used = {group.lun for group in definition.groups} | {volume.lun for volume in definition.volumes}
        disk = definition.witness_lun or LunId(max(used, default=0) + 1)
        tags = {kind.value.replace("-", " "): kind for kind in FileWitnessKind}
        witness = disk if change.witness == "disk" else None
        definition = replace(definition, witness_lun=witness, file_witness=tags.get(change.witness))
    return definition


class _Story:
    """One history under way."""

    def __init__(self, scenario: Scenario, seed: int) -> None:
        guests = scenario.guests
        self.lab = OneCluster(scenario, seed) if guests is None else TwoClusters(scenario, guests, seed)
        self.performed: list[ScheduledFault] = []

    def played(self, faults: Iterable[ScheduledFault], end_us: int) -> str:
        """Play from the start to the end; returns what broke an invariant."""
        try:
            self.lab.start()
            for scheduled in faults:
                self.lab.run_until(max(scheduled.at_us, self.lab.now))
                self.inject(scheduled.fault)
            self.lab.run_until(end_us)
        except Broken as error:
            return str(error)
        return ""

    def inject(self, fault: Fault) -> None:
        """Make a fault; one whose target does not exist here does not happen."""
        try:
            self.performed.append(ScheduledFault(self.lab.now, self.lab.inject(fault)))
        except NoSuchTarget:
            return
