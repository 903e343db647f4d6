"""Counts the faults and facts that a campaign exercised, and reports those it never saw.

The counts do not depend on the order of seeds, so any number of workers produces the same table.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain, pairwise, product, starmap
from typing import Final

from model import operations as op
from model.cluster.vocabulary import US_PER_S
from model.history.facts import Fact, FactKind
from model.scenario.actions import ActionKind
from model.scenario.faults import FAULTS, DriftClock
from sim.checkers.order_counts import CIRCUMSTANCES, ORDERS, count_name
from sim.faults.schedule import ScheduledAction

PAIR_US: Final = 10 * US_PER_S
"""Two faults within this time form a pair, because the cluster cannot yet have recovered from the first."""
DRAWN: Final[dict[str, ActionKind]] = {**op.OPERATIONS, "drain": op.Pause}
"""The kind of each category of operation or fault that campaigns are meant to cover."""
for _kind in FAULTS.values():
    DRAWN.update(dict.fromkeys(_kind.CATEGORIES if _kind.IN_CAMPAIGNS else (), _kind))
UNPAIRED: Final = frozenset({op.Resume, op.Online, DriftClock, *(kind for kind in FAULTS.values() if kind.IS_REPAIR)})
PAIRED: Final = tuple(category for category, kind in DRAWN.items() if kind not in UNPAIRED)
"""The faults counted in pairs."""
PAIR_LINES: Final = 10
"""Maximum number of table rows for missed pairs. A short campaign misses most pairs."""


@dataclass(slots=True)
class Coverage:
    """Counters by name. A pair is "kill then freeze"; a transition is "GROUP_ASSIGNED then DISK_ONLINE" for one VM."""

    facts: Counter[str] = field(default_factory=Counter)
    faults: Counter[str] = field(default_factory=Counter)
    pairs: Counter[str] = field(default_factory=Counter)
    transitions: Counter[str] = field(default_factory=Counter)
    orders: Counter[str] = field(default_factory=Counter)
    exemptions: Counter[str] = field(default_factory=Counter)

    def add(self, other: Coverage) -> None:
        self.facts.update(other.facts)
        self.faults.update(other.faults)
        self.pairs.update(other.pairs)
        self.transitions.update(other.transitions)
        self.orders.update(other.orders)
        self.exemptions.update(other.exemptions)

    def add_orders(self, counts: Mapping[str, int]) -> None:
        """Add the orders on virtual disks that are among a verdict's counts."""
        names = starmap(count_name, product(ORDERS, CIRCUMSTANCES))
        self.orders.update({name: counts[name] for name in names if name in counts})

    def pairs_never_met(self) -> dict[str, list[str]]:
        """Map each fault to the faults that never followed it. Faults with no missed pairs are omitted."""
        never = {first: [then for then in PAIRED if not self.pairs[f"{first} then {then}"]] for first in PAIRED}
        return {first: missed for first, missed in never.items() if missed}

    def as_json(self) -> dict[str, dict[str, int]]:
        """Return the counters as dicts sorted by name."""
        return {name: dict(sorted(getattr(self, name).items())) for name in _PARTS}

    @staticmethod
    def from_json(values: Mapping[str, Mapping[str, int]]) -> Coverage:
        return Coverage(*(Counter(values.get(name, {})) for name in _PARTS))


_PARTS: Final = ("facts", "faults", "pairs", "transitions", "orders", "exemptions")


def coverage_of(schedule: Iterable[ScheduledAction], facts: Iterable[Fact]) -> Coverage:
    """Count the faults and facts of one history."""
    coverage = Coverage()
    recent: list[ScheduledAction] = []
    for scheduled in schedule:
        name = scheduled.action.category
        coverage.faults[name] += 1
        if scheduled.action.kind in UNPAIRED:
            continue
        recent = [old for old in recent if scheduled.at_us - old.at_us <= PAIR_US]
        coverage.pairs.update({f"{old.action.category} then {name}" for old in recent})
        recent.append(scheduled)
    kinds: defaultdict[object, list[str]] = defaultdict(list)  # per VM or node
    for fact in facts:
        kinds[fact.get("group") or fact.node].append(fact.kind.name)
    coverage.facts.update(chain.from_iterable(kinds.values()))
    coverage.transitions.update(map(" then ".join, chain.from_iterable(map(pairwise, kinds.values()))))
    return coverage


def table(coverage: Coverage) -> Iterator[str]:
    """Yield the lines of the coverage table."""
    faults = list(DRAWN)
    kinds = [kind.name for kind in FactKind]
    yield f"{'':16}{'seen':>8}{'of':>8}   never seen"
    for name, known, seen in (("faults", faults, coverage.faults), ("facts", kinds, coverage.facts)):
        never = [one for one in known if not seen[one]]
        yield f"{name:16}{len(known) - len(never):8}{len(known):8}   {_few(never)}"
    missed, possible = coverage.pairs_never_met(), len(PAIRED) ** 2
    named = _pairs_named(missed) or ["-"]
    yield f"{'fault pairs':16}{possible - sum(map(len, missed.values())):8}{possible:8}   {named[0]}"
    for line in named[1:]:
        yield f"{'':32}   {line}"
    yield f"{'transitions':16}{len(coverage.transitions):8}{'':8}   consecutive facts of one VM or node"
    rarest = sorted(coverage.faults.items(), key=lambda item: (item[1], item[0]))[:5]
    yield f"rarest faults: {', '.join(f'{name} {count}' for name, count in rarest) or 'none'}"


def order_table(coverage: Coverage) -> Iterator[str]:
    """Yield the lines of a table of the orders on virtual disks, and its legend."""
    yield f"{'orders':18}" + "".join(f"{circumstance:>8}" for circumstance in CIRCUMSTANCES)
    for order in ORDERS:
        counts = (coverage.orders[count_name(order, circumstance)] for circumstance in CIRCUMSTANCES)
        yield f"{order:18}" + "".join(f"{count:8}" for count in counts)
    for circumstance, meaning in CIRCUMSTANCES.items():
        yield f"  {circumstance}: {meaning}"


def _pairs_named(never: Mapping[str, list[str]]) -> list[str]:
    """List the missed pairs: one line for faults that were never paired, then one line per first fault."""
    met = {name for first in PAIRED for then in PAIRED if then not in never.get(first, ()) for name in (first, then)}
    alone = [name for name in PAIRED if name not in met]
    lines = [f"every pair with {_few(alone)}"] if alone else []
    rest = [(first, [then for then in missed if then in met]) for first, missed in never.items() if first in met]
    rest = [(first, missed) for first, missed in rest if missed]
    lines += [f"{first} then {_few(missed)}" for first, missed in rest[:PAIR_LINES]]
    if more := sum(len(missed) for _, missed in rest[PAIR_LINES:]):
        lines.append(f"and {more} more; --json names them all")
    return lines


def _few(names: list[str]) -> str:
    if not names:
        return "-"
    listed = ", ".join(names[:8])
    return listed if len(names) <= 8 else f"{listed} and {len(names) - 8} more"
