"""Search for a seed that exposes a mutant.

Each seed selects a lab and a fault schedule. The search is the same for every mutant and for the unmodified code.
"""

import random
import re
import resource
import signal
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import FrameType
from typing import Final

from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import US_PER_S
from model.operations import OPERATIONS
from model.scenario.faults import KillProcess, StartProcess
from model.scenario.targets import LEADER, OWNER_OF
from model.values import replace
from sim.explore.shrink import History
from sim.faults.labs import disk_plan
from sim.faults.run_seed import Plan, SeedVerdict, run_history
from sim.faults.schedule import ScheduledAction, draw
from sim.world.array import LINK_HIGH_US
from tests.mutants.catalogue import named
from tests.mutants.patching import Mutant, applied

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
"""Mean times between faults, used in rotation. At high fault rates few procedures start that a fault could interrupt.
"""

SHORT_TIMEOUTS: Final = Plan(nodes=5, vms=1, paths=2, properties=(("time_scale", 0.03), *_SHORT_LOG))
"""A lab with timeouts so short that many replies arrive too late, as on a slow network."""

SHORT_TIMEOUTS_SCALE: Final = 0.25
"""Scale factor for that lab's duration and time between faults."""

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
    SHORT_TIMEOUTS,
)
"""Labs used in rotation. They are small because protocol bugs show with few nodes, and small labs run fast.

With connection-loss detection a takeover starts within milliseconds of a failure, so a closely following fault hits it.
"""

HOSTS_DIFFER_EVERY: Final = 17
"""One seed in this many has hosts with different hardware."""

QUIET_S: Final = 60
"""Quiet time before a burst. The checkers are strictest with a cluster that has been stable."""
BURST_US: Final = 20_000
BURST_EVERY: Final = 3
"""In every third rotation through the labs, each seed also runs a burst. In the next, it uses checkpoints, and in
the one after that, it adds, removes and moves disks.
"""
OPERATIONS_EVERY: Final = 3
"""One seed in this many also runs random operations."""
OVERWRITES_EVERY: Final = 5
"""One seed in this many also runs VMs that overwrite blocks."""
DISK_WORK_EVERY: Final = 2
"""One seed in this many also runs two operators who work on virtual disks."""
VOLUME_STATES_EVERY: Final = 7
"""One seed in this many also runs a volume that is taken offline, fails and is redirected."""
LAST_NODE_EVERY: Final = 11
"""One seed in this many also runs a lab that shrinks to one node, and to which all others return together."""
AFTER_S: Final = 40

MAX_CPU_S: Final = 60.0
"""CPU limit for one seed, over a hundred times the usual cost. A seed that exceeds it counts as not terminating."""

MAX_MEMORY_BYTES: Final = 4 << 30
"""Memory limit for one worker, about a hundred times what a seed needs. It contains mutants that allocate without
bound.
"""


STALE_MUTANT: Final = re.compile(r"a core failed: (TypeError|AttributeError|NameError)")
"""Errors that mean the mutant no longer matches the code. They do not count as detection."""


class CpuLimitExceeded(BaseException):
    """A seed exceeded its CPU limit."""


def lab_of(seed: int) -> Plan:
    """Return the lab plan for a seed."""
    every_s = FAULT_EVERY_S[seed // len(LABS) % len(FAULT_EVERY_S)]
    lab = LABS[seed % len(LABS)]
    scale = SHORT_TIMEOUTS_SCALE if lab is SHORT_TIMEOUTS else 1.0
    hardware = seed if seed % HOSTS_DIFFER_EVERY == HOSTS_DIFFER_EVERY - 1 else 0
    return replace(lab, minutes=MINUTES * scale, fault_every_s=every_s * scale, hardware=hardware)


def burst_of(seed: int) -> History:
    """Return a short extra run for a seed: in a stable lab one host dies, closely followed by another host or the
    array.

    Independent random faults rarely hit the milliseconds of a takeover and rarely leave a lab stable. So the run is
    first played with only the first failure, and the array is then killed just before one of the observed disk
    operations.
    """
    lab, rng = LABS[seed % len(LABS)], random.Random(f"{seed}/burst")
    scale = SHORT_TIMEOUTS_SCALE if lab is SHORT_TIMEOUTS else 1.0
    at = int((QUIET_S + rng.random()) * scale * US_PER_S)
    first = ScheduledAction(at, KillProcess(rng.choice((LEADER, f"{OWNER_OF}D1"))))
    plan = replace(lab, minutes=(QUIET_S + AFTER_S) * scale / 60)
    if rng.random() < 0.2:
        kill = KillProcess(f"HyperV-{rng.randint(1, lab.nodes)}")
        return History(plan, seed, (first, ScheduledAction(at + rng.randrange(BURST_US), kill)))
    facts = run_history(plan, seed, [first], keep_facts=True).facts
    steps = [fact.at for fact in facts if fact.at > at and fact.get("lun") is not None]
    then = rng.choice(steps or [at]) - rng.randrange(2 * LINK_HIGH_US)
    return History(plan, seed, (first, ScheduledAction(then, KillProcess("san"), US_PER_S // 10)))


def last_node_of(seed: int) -> History:
    """Return a short extra run, in which all hosts but one die in turn and then start at the same moment."""
    lab = LABS[seed % len(LABS)]
    victims = random.Random(f"{seed}/last").sample(range(1, lab.nodes + 1), lab.nodes - 1)
    faults = [*(KillProcess(f"HyperV-{node}") for node in victims), StartProcess("all")]
    gap_s = AFTER_S * (SHORT_TIMEOUTS_SCALE if lab is SHORT_TIMEOUTS else 1.0)
    schedule = [ScheduledAction(int(step * gap_s * US_PER_S), fault) for step, fault in enumerate(faults, 1)]
    return History(replace(lab, minutes=(len(faults) + 1) * gap_s / 60), seed, tuple(schedule))


def with_checkpoints(seed: int) -> Plan:
    """Return the lab of a short extra run, in which operators use checkpoints and a small volume fills up."""
    plan = Plan(3, 2, paths=2, minutes=2, requests_every_s=0.5, volumes=1, on_volumes=1 + seed % 2, checkpoints=True)
    return replace(plan, volume_kib=(128, 256, 512)[seed % 3])


def with_layout_changes(seed: int) -> Plan:
    """Return the lab of a short extra run, in which operators add and remove VMs and migrate their storage."""
    return Plan(3, 2, paths=1 + seed % 2, minutes=2, requests_every_s=0.1, volumes=1, on_volumes=1, layout_changes=True)


def with_operations(seed: int) -> Plan:
    """Return the lab of a short extra run, in which operators send bursts of every operation."""
    return Plan(3, 2, minutes=1, volumes=1, on_volumes=1, operations=tuple(OPERATIONS.values()))


def with_overwrites(seed: int) -> Plan:
    """Return the lab of a short extra run, in which a VM on its own LUN and two on a volume overwrite blocks."""
    plan = Plan(3, 3, paths=1 + seed % 3, minutes=2, fault_every_s=8, volumes=1, on_volumes=2, aptpl=seed % 7 > 0)
    return replace(plan, properties=_RESILIENT, profile="ws2016", requests_every_s=0.5, operations=(), real_vms=3)


def with_volume_states() -> Plan:
    """Return the lab of a short extra run, in which hosts can be isolated and operators change a volume's state."""
    plan = Plan(3, 3, minutes=3, fault_every_s=10, requests_every_s=0.5, volumes=1, on_volumes=3, profile="ws2016")
    return replace(plan, operations=(op.OfflineVolume, op.OnlineVolume, op.FailVolume, op.RedirectVolume, op.MoveCsv))


def histories_of(seed: int) -> Iterator[History]:
    """Yield the main run of a seed, and then its extra runs."""

    def drawn(plan: Plan) -> History:
        return History(plan, seed, tuple(draw(plan, seed)))

    yield drawn(lab_of(seed))
    rotation = seed // len(LABS) % BURST_EVERY
    if rotation == 1:
        yield burst_of(seed)
    if rotation == 2:
        yield drawn(with_checkpoints(seed))
    if rotation == 0:
        yield drawn(with_layout_changes(seed))
    if seed % OPERATIONS_EVERY == 0:
        yield drawn(with_operations(seed))
    if seed % OVERWRITES_EVERY == 0:
        yield drawn(with_overwrites(seed))
    if seed % VOLUME_STATES_EVERY == 0:
        yield drawn(with_volume_states())
    if seed % DISK_WORK_EVERY == 0:
        yield drawn(disk_plan(seed, minutes=2))
    if seed % LAST_NODE_EVERY == 0:
        yield last_node_of(seed)


@contextmanager
def cpu_limit(seconds: float) -> Iterator[None]:
    """Raise CpuLimitExceeded in the `with` block once it has used this much CPU time."""
    before = signal.signal(signal.SIGVTALRM, _on_cpu_limit)
    signal.setitimer(signal.ITIMER_VIRTUAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0.0)
        signal.signal(signal.SIGVTALRM, before)


def first_failure(mutant: Mutant | None, histories: Iterable[History]) -> tuple[History, SeedVerdict] | None:
    """Return the first history that fails with the mutant, and its verdict.

    Raises CpuLimitExceeded, or AssertionError if the mutant no longer matches the code.
    """
    with applied(mutant), cpu_limit(MAX_CPU_S):
        for history in histories:
            verdict = history.run()
            assert mutant is None or not STALE_MUTANT.search(verdict.broken), (
                f"{mutant.name} no longer matches the code: {verdict.broken}"
            )
            if not verdict.ok:
                return history, verdict
    return None


def find_violation(mutant: Mutant | None, seed: int) -> str | None:
    """Run a seed with the mutant applied. Return the violation, or None if there is none."""
    try:
        failure = first_failure(mutant, histories_of(seed))
    except CpuLimitExceeded:
        return f"seed {seed}: does not terminate within {MAX_CPU_S:g} s of CPU time"
    return failure[1].broken if failure else None


@dataclass(frozen=True, slots=True)
class Chunk:
    """A range of seeds that was run, and the violation under the last one ("" if none)."""

    first: int
    last: int
    violation: str
    cpu_s: float


def search_seeds(name: str | None, first: int, count: int) -> Chunk:
    """Run seeds in order until one fails with the mutant and passes without it."""
    mutant = named(name) if name is not None else None
    began = time.process_time()
    violation, seed = "", first
    for seed in range(first, first + count):
        violation = find_violation(mutant, seed) or ""
        if violation and (mutant is None or find_violation(None, seed) is None):
            break
        violation = ""
    return Chunk(first, seed, violation, time.process_time() - began)


def init_worker() -> None:
    """Initialize a worker process: limit its memory and ignore SIGINT."""
    resource.setrlimit(resource.RLIMIT_AS, (MAX_MEMORY_BYTES, MAX_MEMORY_BYTES))
    signal.signal(signal.SIGINT, signal.SIG_IGN)


def _on_cpu_limit(_signal: int, _frame: FrameType | None) -> None:
    raise CpuLimitExceeded
