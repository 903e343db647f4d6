"""Virtual years of the comparison's topologies: faults happen and are mended, and the service is away meanwhile.

A discrete-event Monte Carlo simulation. How long a takeover lasts is what `compare` played out; whether a cluster still
has quorum is what `quorum` says. When things fail, and how long mending takes, is drawn from the file's rates. Each
thing that fails has a seeded generator of its own, so that all topologies meet the same failures.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from functools import partial
from heapq import heappop, heappush
from random import Random
from typing import Any, Final

from .compare import Cell, Topology, Trouble
from .study import MINUTES_A_YEAR, REPLICATIONS, Interval
from .study_file import Question, Rate
from .worker_pool import spread
from .years import YEAR_S

OF_HOSTS: Final = frozenset({Trouble.HOST_KILLED, Trouble.HOST_FROZEN, Trouble.PATH_LOST})
OF_ALL: Final = frozenset({Trouble.ARRAY_KILLED, Trouble.VIRUS})
"""One array for all, and one network of VMs over which a virus spreads."""

SHORT_S: Final = 1.0
"""The shortest interruption that a client notices which writes four times a second."""


class Kind(Enum):
    """What is out of order."""

    HOST = "one host"
    VM = "one VM"
    ALL = "what all hosts or all VMs need"
    APPLICATION = "an application that its guest cluster starts again"


Place = tuple[Kind, int]
"""What is out of order, and the number of the host or VM."""

NAMES: Final = tuple(trouble.name.lower() for trouble in Trouble)
"""What the rates of a file are called."""

Cells = Mapping[tuple[Trouble, Topology], Cell]


@dataclass(frozen=True, slots=True)
class Part:
    """One thing that a fault can hit, with its own generator. `at`: the host's or VM's number, 0 for what all share."""

    trouble: Trouble
    at: int
    rate: Rate
    random: Random


@dataclass(frozen=True, slots=True)
class Away:
    """What one replication came to: seconds without service and number of incidents, by what began them."""

    seconds: Mapping[Trouble, float]
    incidents: int


@dataclass(frozen=True, slots=True)
class Outlook:
    """What the years of one topology came to."""

    topology: Topology
    unavailability: Interval
    incidents_a_year: float
    minutes_by_trouble: Mapping[Trouble, float]
    """Downtime minutes a year by what began the incident."""

    @property
    def minutes_a_year(self) -> Interval:
        """Downtime a year."""
        return self.unavailability.times(MINUTES_A_YEAR)


class Pair:
    """Quorum of two nodes with dynamic votes and a disk witness: what `quorum` says of them, without its steps.

    Whoever is left has the only vote that counts. So after both were away, one of those that were left last has to
    return. A test holds this against the votes themselves.
    """

    __slots__ = ("_left",)

    def __init__(self) -> None:
        self._left = {1, 2}

    def among(self, well: set[int]) -> set[int]:
        """Who of those that are well can work now."""
        if not well & self._left:
            return set()
        self._left = well
        return well


class ServiceYears:
    """One service on one topology, from all well on to the horizon. Times are seconds."""

    def __init__(self, topology: Topology, cells: Cells, rates: Mapping[str, Rate], seed: str, years: float) -> None:
        self._topology = topology
        self._cells = cells
        self._horizon = years * YEAR_S
        self._heap: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        self._order = 0
        self._now = 0.0
        self._hosts, self._vms = range(1, topology.hosts + 1), range(1, topology.vms + 1)
        self._out: Counter[Place] = Counter()
        """By how many faults each is out of order."""
        self._host_quorum = Pair() if topology.fails_over else None
        self._guest_quorum = Pair() if topology.nested else None
        self._home = {vm: 1 + (vm - 1) % topology.hosts for vm in self._vms}
        """On which host each VM is."""
        self._serving = 1
        self._down_since: float | None = None
        self._begun_by = Trouble.HOST_KILLED
        self._takeover = 0
        """The number of the takeover that is under way; 0 if none is."""
        self._takeovers = 0
        self._seconds = dict.fromkeys(Trouble, 0.0)
        self._incidents = 0
        for trouble in Trouble:
            for at in self._hit_by(trouble):
                rate = rates[trouble.name.lower()]
                self._work(Part(trouble, at, rate, Random(f"{seed}/{trouble.name}/{at}")))

    def run(self) -> Away:
        """Let the years pass."""
        heap = self._heap
        while heap[0][0] < self._horizon:
            self._now, _, act, arguments = heappop(heap)
            act(*arguments)
        self._now = self._horizon
        if self._down_since is not None:
            self._serves()
        return Away(self._seconds, self._incidents)

    def _after(self, seconds: float, act: Callable[..., None], *arguments: Any) -> None:
        self._order += 1
        heappush(self._heap, (self._now + seconds, self._order, act, arguments))

    # what fails and is mended

    def _hit_by(self, trouble: Trouble) -> Sequence[int]:
        """The numbers of all hosts or VMs that it may be for; 0 for what there is once."""
        if trouble in OF_HOSTS:
            return self._hosts
        return (0,) if trouble in OF_ALL or trouble is Trouble.APP_CRASHED else self._vms

    def _place(self, part: Part) -> Place:
        if part.trouble in OF_HOSTS:
            return Kind.HOST, part.at
        if part.trouble in OF_ALL:
            return Kind.ALL, 0
        if part.trouble is Trouble.APP_CRASHED:
            return (Kind.APPLICATION, 0) if self._topology.nested else (Kind.VM, self._serving)
        return Kind.VM, part.at

    def _hits(self, place: Place) -> bool:
        """Whether the service is on what fails."""
        kind, at = place
        return kind in (Kind.ALL, Kind.APPLICATION) or at == (
            self._serving if kind is Kind.VM else self._home[self._serving]
        )

    def _work(self, part: Part) -> None:
        self._after(part.rate.failure.draw(part.random), self._fails, part)

    def _fails(self, part: Part) -> None:
        if part.trouble is Trouble.APP_CRASHED and self._down_since is not None:
            self._work(part)  # what does not run does not crash
            return
        place = self._place(part)
        hit = self._hits(place)
        self._out[place] += 1
        self._after(self._lasts(part, place[0]), self._mended, part, place)
        able = self._able()
        if hit or self._serving not in able:
            self._interrupted(part.trouble, able)

    def _lasts(self, part: Part, kind: Kind) -> float:
        """Until it is in order again: by itself, where a cluster sees to that, or else by somebody who mends it."""
        by_hand = part.rate.repair.draw(part.random)
        by_itself = None
        if kind is Kind.APPLICATION:
            by_itself = self._cells[part.trouble, self._topology].away_s
        elif kind is Kind.VM and self._topology.fails_over:
            by_itself = self._cells[part.trouble, Topology.HOSTS].away_s
        return by_hand if by_itself is None else by_itself

    def _mended(self, part: Part, place: Place) -> None:
        self._out[place] -= 1
        self._work(part)
        able = self._able()
        if self._down_since is not None and not self._takeover and able:
            self._serving = self._serving if self._serving in able else min(able)
            self._serves()

    # the service

    def _able(self) -> set[int]:
        """The VMs in which the service could run now."""
        if self._out[Kind.ALL, 0]:
            return set()
        hosts = {host for host in self._hosts if not self._out[Kind.HOST, host]}
        if self._host_quorum is not None:
            hosts = self._host_quorum.among(hosts)
        for vm, home in self._home.items():
            if self._topology.fails_over and home not in hosts and hosts:
                self._home[vm] = min(hosts)
        well = {vm for vm, home in self._home.items() if home in hosts and not self._out[Kind.VM, vm]}
        return well if self._guest_quorum is None else self._guest_quorum.among(well)

    def _interrupted(self, trouble: Trouble, able: set[int]) -> None:
        """The service is away; where another place can have it, for as long as that took when it was played."""
        if self._down_since is None:
            self._down_since, self._begun_by = self._now, trouble
        self._takeover = 0
        away_s = self._cells[trouble, self._topology].away_s
        if able and away_s is not None:
            self._serving = min(able - {self._serving}, default=self._serving)
            self._takeovers += 1
            self._takeover = self._takeovers
            self._after(away_s, self._taken_over, self._takeover)

    def _taken_over(self, number: int) -> None:
        if number == self._takeover:
            self._serves()

    def _serves(self) -> None:
        assert self._down_since is not None, "only what was away comes back"
        away_s = self._now - self._down_since
        self._seconds[self._begun_by] += away_s
        self._incidents += away_s >= SHORT_S
        self._down_since, self._takeover = None, 0


def _replication(part: tuple[Topology, int], cells: Cells, question: Question) -> Away:
    topology, number = part
    seed = f"{question.seed}/{number}"
    return ServiceYears(topology, cells, question.rates, seed, question.years / REPLICATIONS).run()


def years(question: Question, cells: Cells, workers: int) -> list[Outlook]:
    """What the years make of each topology. Raises WorkersLost."""
    parts = [(topology, number) for topology in Topology for number in range(REPLICATIONS)]
    work = partial(_replication, cells=cells, question=question)
    found = spread(work, parts, workers, lambda _: None, lambda _: None)
    each_s = question.years / REPLICATIONS * YEAR_S
    outlooks = []
    for at, topology in enumerate(Topology):
        runs = found[at * REPLICATIONS : (at + 1) * REPLICATIONS]
        outlooks.append(
            Outlook(
                topology,
                Interval.of([sum(run.seconds.values()) / each_s for run in runs]),
                sum(run.incidents for run in runs) / question.years,
                {trouble: sum(run.seconds[trouble] for run in runs) / 60 / question.years for trouble in Trouble},
            )
        )
    return outlooks
