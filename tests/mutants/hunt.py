"""Runs one hunt for all mutants: chooses the lab that a seed runs in, and says what is wrong under that seed.

The hunt is the same whichever mutant is in the code, and when there is none.
"""

from __future__ import annotations

import random
import re
import resource
import signal
import time
from dataclasses import dataclass, replace
from pathlib import Path
from types import FrameType
from typing import Final

from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import US_PER_S
from model.scenario.faults import LEADER, OWNER_OF, Fault, FaultKind
from sim.faults.run_seed import Plan, run_history, run_seed
from sim.faults.schedule import ScheduledFault
from sim.world.array import LINK_HIGH_US
from tests.mutants.catalogue import named
from tests.mutants.patching import Mutant, put_on

_SHORT_LOG = (("snapshot_entries", 10),)
_RESILIENT = (
    ("resiliency_default_period_ms", 8_000),
    ("quarantine_threshold", 2),
    ("quarantine_duration_ms", 60_000),
    ("guest_disk_timeout_ms", 10_000),
    ("storage_resiliency_period_ms", 60_000),
)

MINUTES: Final = 4.0
FAULT_EVERY_S: Final = (8.0, 15.0, 30.0)
"""Seconds between faults, taken in turn as well: where much breaks, few procedures begin that could be interrupted."""

HURRIED: Final = Plan(nodes=5, vms=1, paths=2, properties=(("time_scale", 0.03), *_SHORT_LOG))
"""Its nodes wait so briefly that many an answer comes when they have given up: a slow network, as nodes see it."""

HURRIED_SHARE: Final = 0.25
"""How long it runs, and how far apart its faults are, beside the other labs."""

LABS: Final[tuple[Plan, ...]] = (
    Plan(nodes=2, vms=2, paths=2, properties=_SHORT_LOG),
    Plan(nodes=3, vms=2, witness=False, properties=_SHORT_LOG),
    Plan(nodes=4, vms=3, connection_loss_detection=True),
    Plan(nodes=2, vms=1, paths=2, profile="ws2008r2", properties=_SHORT_LOG),
    Plan(nodes=5, vms=3, paths=2, connection_loss_detection=True, properties=_SHORT_LOG),
    Plan(nodes=4, vms=2, profile="ws2008r2", roles=2, role_draw=4),
    Plan(nodes=4, vms=3, witness=False, profile="ws2016", properties=_RESILIENT),
    Plan(nodes=2, vms=2, profile="ws2008r2", file_witness=FileWitnessKind.FILE_SHARE, properties=_SHORT_LOG),
    Plan(nodes=4, vms=2, connection_loss_detection=True, file_witness=FileWitnessKind.CLOUD),
    Plan(nodes=5, vms=4, paths=2, volumes=1, on_volumes=4, requests_every_s=0.5, properties=_SHORT_LOG),
    Plan(nodes=4, vms=3, connection_loss_detection=True, volumes=1, on_volumes=2),
    HURRIED,
)
"""Small labs, taken in turn: what is wrong with a protocol is wrong with few nodes, and few nodes are fast.

With connection-loss detection a takeover begins within milliseconds of a death, so that a fault which follows at once
meets it.
"""

QUIET_S: Final = 60
"""So long nothing happens before a burst: the judge expects most of a cluster that was at rest."""
BURST_US: Final = 20_000
BURST_EVERY: Final = 3
"""In every third round of the labs a seed has a burst as well."""
AFTER_S: Final = 40

DOCUMENT: Final = Path(__file__).parents[2] / "docs" / "explanation" / "mutants.md"

ENDLESS_CPU_S: Final = 60.0
"""More than a hundred times what a seed takes: one that needs more counts as endless."""

MOST_MEMORY_BYTES: Final = 4 << 30
"""Of one worker; a seed takes a hundredth of it, and a list that grows without an end must not take the machine."""


UNFIT: Final = re.compile(r"a core failed: (TypeError|AttributeError|NameError)")
"""How a mutant fails that no longer fits the code: an error in the mutant, and no find."""


class Endless(BaseException):
    """A seed used up its time."""


def lab_of(seed: int) -> Plan:
    """The lab that a seed runs in."""
    every_s = FAULT_EVERY_S[seed // len(LABS) % len(FAULT_EVERY_S)]
    lab = LABS[seed % len(LABS)]
    share = HURRIED_SHARE if lab is HURRIED else 1.0
    return replace(lab, minutes=MINUTES * share, fault_every_s=every_s * share)


def burst_of(seed: int) -> tuple[Plan, int, list[ScheduledFault]]:
    """A short second history of a seed: a host of a lab at rest dies, and with it another host or the array.

    Faults that are drawn one by one seldom fall into the milliseconds of a takeover, and seldom leave a lab at rest.
    So the history is played with the first death alone, and the array dies in the round trip before a step on a disk.
    """
    lab, dice = LABS[seed % len(LABS)], random.Random(f"{seed}/burst")
    share = HURRIED_SHARE if lab is HURRIED else 1.0
    at = int((QUIET_S + dice.random()) * share * US_PER_S)
    first = ScheduledFault(at, Fault(FaultKind.KILL, dice.choice((LEADER, f"{OWNER_OF}D1"))))
    plan = replace(lab, minutes=(QUIET_S + AFTER_S) * share / 60)
    if dice.random() < 0.2:
        kill = Fault(FaultKind.KILL, f"HyperV-{dice.randint(1, lab.nodes)}")
        return plan, seed, [first, ScheduledFault(at + dice.randrange(BURST_US), kill)]
    facts = run_history(plan, seed, [first], keep_facts=True).facts
    steps = [fact.at for fact in facts if fact.at > at and fact.get("lun") is not None]
    then = dice.choice(steps or [at]) - dice.randrange(2 * LINK_HIGH_US)
    return plan, seed, [first, ScheduledFault(then, Fault(FaultKind.SAN_KILL), US_PER_S // 10)]


def known_seeds() -> dict[str, int]:
    """Return the seed recorded for each mutant in its document; histories may have changed since."""
    rows = re.findall(r"^\| `(\w+)`.* \| (\d+) \| [\d.]+ \| ", DOCUMENT.read_text(encoding="utf-8"), re.MULTILINE)
    return {name: int(seeds) - 1 for name, seeds in rows}


def hunted(mutant: Mutant | None, seed: int) -> str | None:
    """What is wrong under this seed; None when nothing was seen."""
    with put_on(mutant):
        before = signal.signal(signal.SIGVTALRM, _ring)
        signal.setitimer(signal.ITIMER_VIRTUAL, ENDLESS_CPU_S)
        try:
            verdict = run_seed(lab_of(seed), seed)
            if verdict.ok and seed // len(LABS) % BURST_EVERY == 1:
                verdict = run_history(*burst_of(seed))
        except Endless:
            return f"seed {seed}: does not end ({ENDLESS_CPU_S:g} s of CPU)"
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0.0)
            signal.signal(signal.SIGVTALRM, before)
    assert mutant is None or not UNFIT.search(verdict.broken), f"{mutant.name} does not fit the code: {verdict.broken}"
    return None if verdict.ok else verdict.broken


@dataclass(frozen=True, slots=True)
class Chunk:
    """Some seeds in a row: the first, the last that was looked at, and what is wrong under that one ("": nothing)."""

    first: int
    last: int
    what: str
    cpu_s: float


def look(name: str | None, first: int, count: int) -> Chunk:
    """Look at seeds in order until one shows something wrong that the code as it is does not show."""
    mutant = named(name) if name is not None else None
    began = time.process_time()
    what, seed = "", first
    for seed in range(first, first + count):
        what = hunted(mutant, seed) or ""
        if what and (mutant is None or hunted(None, seed) is None):
            break
        what = ""
    return Chunk(first, seed, what, time.process_time() - began)


def limited() -> None:
    """Make this process a worker that cannot take the machine down with it."""
    resource.setrlimit(resource.RLIMIT_AS, (MOST_MEMORY_BYTES, MOST_MEMORY_BYTES))
    signal.signal(signal.SIGINT, signal.SIG_IGN)


def _ring(_signal: int, _frame: FrameType | None) -> None:
    raise Endless
