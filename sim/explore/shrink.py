"""Shrinks a failing history to fewer faults, VMs and nodes and a shorter run.

The shrinker removes parts of the history and keeps each candidate that still fails in the same way (delta debugging;
Zeller and Hildebrandt 2002). It never adds faults. The result can be saved as a scenario file.

For a nested history, only faults are removed, and the result is not saved as a scenario.
"""

import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from math import ceil

from model import operations as op
from model.cluster.vocabulary import US_PER_S
from model.lab.lab_document import lab_of
from model.lab.scenario_file import Scenario
from model.lab.short_form import cluster_name
from model.links.table import LinkKind
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, PartitionNodes, RepairAll, target_of
from model.scenario.scenario import Expectation, ScenarioStep, accepting_any_reply
from model.scenario.targets import OWNER_OF
from model.values import replace
from sim.faults.labs import Plan
from sim.faults.layout_changes import NEW_VMS, SPARE_LUNS
from sim.faults.run_seed import SeedVerdict, heal_limit_us, run_history
from sim.faults.schedule import ScheduledAction
from sim.nested.labs import NestedPlan
from sim.nested.run_seed import NestedVerdict, run_nested_history

SEEDS_TRIED = 3
"""The number of seeds to try for a smaller lab, because its random delays differ from those of the original."""
SETTLE_US = 2 * US_PER_S

Progress = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class History:
    """The inputs that determine a history: the lab, the seed and the faults in time order.

    For `with_verdict`, see `run_history`.
    """

    plan: Plan
    seed: int
    schedule: tuple[ScheduledAction, ...]
    with_verdict: bool = False

    def run(self, *, keep_facts: bool = False) -> SeedVerdict:
        return run_history(self.plan, self.seed, self.schedule, keep_facts=keep_facts, with_verdict=self.with_verdict)

    def size(self) -> str:
        """Describe the size of the history."""
        plan = self.plan
        return f"{len(self.schedule)} faults, {plan.nodes} nodes, {plan.vms} VMs, {plan.minutes * 60:.1f} s"


def kind_of(broken: str) -> str:
    """Classify a failure message by its first words, ignoring times and numbers."""
    message = re.sub(r"^seed \d+(, [\d.]+ s)?: ", "", broken)
    return " ".join(re.sub(r"[\d.:]+", "#", message).split()[:6])


def _remove_chunks[T](current: Callable[[], tuple[T, ...]], attempt: Callable[[tuple[T, ...]], bool]) -> None:
    """Try removing halves, quarters and finally single items. `attempt` returns True if it adopted the candidate."""
    parts = 2
    while items := current():
        size = ceil(len(items) / parts)
        if any(attempt(items[:at] + items[at + size :]) for at in range(0, len(items), size)):
            parts = max(parts - 1, 2)
        elif size == 1:
            return
        else:
            parts = min(parts * 2, len(items))


class DoesNotFail(ValueError):
    """The history does not fail when its recorded faults are replayed, so it cannot be shrunk."""


class Shrinker:
    """Shrinks a failing history. Raises DoesNotFail if the history passes."""

    def __init__(self, history: History, limit: int = 1500, progress: Progress = lambda _: None) -> None:
        verdict = history.run()
        if verdict.ok:
            raise DoesNotFail(f"seed {history.seed} does not fail when its recorded faults are replayed")
        self.best = history
        self.verdict = verdict
        self.kind = kind_of(verdict.broken)
        self.runs = 0
        self._limit = limit
        self._progress = progress

    def shrink(self) -> History:
        """Shrink until nothing more can be removed or the run limit is reached."""
        self._shorten()
        while self.runs < self._limit:
            before = self.best
            self._fewer_faults()
            for candidate in self._smaller_labs():
                self._try(candidate)
            self._closer()
            if self.best == before:
                break
        return self.best

    def _try(self, candidate: History) -> bool:
        """If the candidate fails in the same way, adopt it and return True."""
        if candidate == self.best or self.runs >= self._limit:
            return False
        same_lab = replace(candidate.plan, minutes=0) == replace(self.best.plan, minutes=0)
        for seed in range(candidate.seed, candidate.seed + (1 if same_lab else SEEDS_TRIED)):
            self.runs += 1
            attempt = replace(candidate, seed=seed)
            verdict = attempt.run()
            if not verdict.ok and kind_of(verdict.broken) == self.kind:
                self.best, self.verdict = attempt, verdict
                self._shorten()
                self._progress(f"{self.runs} runs: {self.best.size()}")
                return True
        return False

    def _shorten(self) -> None:
        """Drop everything after the failure."""
        end = int(self.verdict.virtual_s * US_PER_S)
        history = self.best
        if self.verdict.healed_s >= 0:  # the lab failed to recover, so every fault may matter
            last = max((scheduled.at_us for scheduled in history.schedule), default=0)
            end = last + SETTLE_US
        minutes = min(history.plan.minutes, (end + 1) / US_PER_S / 60)
        schedule = tuple(scheduled for scheduled in history.schedule if scheduled.at_us <= end)
        shorter = replace(history, plan=replace(history.plan, minutes=minutes), schedule=schedule)
        verdict = shorter.run()
        self.runs += 1
        if not verdict.ok and kind_of(verdict.broken) == self.kind:
            self.best, self.verdict = shorter, verdict

    def _fewer_faults(self) -> None:
        _remove_chunks(lambda: self.best.schedule, lambda schedule: self._try(replace(self.best, schedule=schedule)))

    def _smaller_labs(self) -> Iterator[History]:
        """Yield candidates with fewer VMs, nodes, paths or non-default settings."""
        plan = self.best.plan
        if plan.lab is not None:
            return  # the finding is about this lab file
        for vms in sorted({0, 1, plan.vms // 2, max(plan.vms - 1, 0)}):
            if vms < self.best.plan.vms:
                yield self._within(replace(self.best.plan, vms=vms))
        for nodes in sorted({1, 2, 3, max(plan.nodes // 2, 1), max(plan.nodes - 1, 1)}):
            if nodes < self.best.plan.nodes:
                yield self._within(replace(self.best.plan, nodes=nodes))
        yield self._within(replace(self.best.plan, paths=min(1, plan.paths)))
        yield self._within(replace(self.best.plan, connection_loss_detection=False))
        yield self._within(replace(self.best.plan, policies=0))
        yield self._within(replace(self.best.plan, real_vms=0))
        for count in range(plan.roles):
            yield self._within(replace(self.best.plan, roles=count))
        for property_ in plan.properties:
            rest = tuple(other for other in self.best.plan.properties if other != property_)
            yield self._within(replace(self.best.plan, properties=rest))

    def _within(self, plan: Plan) -> History:
        """Return the best history adapted to a smaller lab, dropping faults whose targets no longer exist."""
        nodes = {f"HyperV-{n}" for n in range(1, plan.nodes + 1)}
        vms = {f"D{n}" for n in range(1, plan.vms + 1)} | {f"R{n}" for n in range(1, plan.roles + 1)}
        paths = {chr(ord("A") + n) for n in range(plan.paths)}
        networks = plan.definition().networks
        kept: list[ScheduledAction] = []
        for scheduled in self.best.schedule:
            fault = _within(scheduled.action, nodes, vms, paths, networks)
            if fault is not None:
                kept.append(replace(scheduled, action=fault))
        return replace(self.best, plan=plan, schedule=tuple(kept))

    def _closer(self) -> None:
        """Shorten the gaps between faults."""
        for at in range(len(self.best.schedule)):
            schedule = self.best.schedule
            if at >= len(schedule):
                return
            gap = schedule[at].at_us - (schedule[at - 1].at_us if at else 0)
            for shorter in (gap // 4, gap // 2):
                if gap > 2 * US_PER_S:
                    moved = tuple(replace(s, at_us=s.at_us - (gap - shorter)) for s in schedule[at:])
                    plan = self.best.plan
                    minutes = max(plan.minutes - (gap - shorter) / US_PER_S / 60, 0.01)
                    closer = replace(self.best, plan=replace(plan, minutes=minutes), schedule=schedule[:at] + moved)
                    if self._try(closer):
                        break


def _within(fault: Action, nodes: set[str], vms: set[str], paths: set[str], networks: Collection[str]) -> Action | None:
    if isinstance(fault, Submit):  # the cluster refuses the names that it lacks
        owned = {role.removeprefix(OWNER_OF) for role in fault.roles() if role.startswith(OWNER_OF)}
        return replace(fault, via=fault.via if fault.via in nodes else "") if owned <= vms else None
    target = target_of(fault)
    if target.startswith(OWNER_OF) and target.removeprefix(OWNER_OF) not in vms:
        return None
    if (target.startswith("HyperV-") and target not in nodes) or (
        target.startswith(("D", "R")) and target.split()[0] not in vms
    ):
        return None
    if isinstance(fault, CutLinks):
        has_paths = paths.issuperset(filter(None, fault.ends(LinkKind.ARRAY)))
        has_networks = all(network in networks for network in fault.ends(LinkKind.NETWORK))
        has_peers = nodes.issuperset(filter(None, fault.ends(LinkKind.ROUTE, LinkKind.PEERS)))
        return fault if has_paths and has_networks and has_peers else None
    if not isinstance(fault, PartitionNodes):
        return fault
    side = tuple(name for name in fault.side if name in nodes)
    if not side or len(side) == len(nodes):
        return None
    return replace(fault, side=side)


def _never_added(history: History) -> list[str]:
    """Return the VMs that faults name but that no fault adds. A scenario file must add them, so it does that last."""
    actions = [scheduled.action for scheduled in history.schedule]
    targets = (
        name for action in actions for name in (action.roles() if isinstance(action, Submit) else [target_of(action)])
    )
    named = {name.removeprefix(OWNER_OF) for name in targets}
    known = {
        name
        for action in actions
        if isinstance(action, Submit) and action.kind in (op.AddVm, op.AddGroup)
        for name in action.names(op.Ref.NEW)
    }
    known.update(group.name for group in history.plan.definition().groups)
    return [vm for vm in NEW_VMS if vm in named - known]


def as_scenario(history: History, name: str, why: str) -> Scenario:
    """Convert a history to a scenario: each fault at its time, then a full repair and a health check.

    The cluster is right to refuse many random requests, so the steps accept any reply.
    """
    steps = [ScenarioStep(scheduled.action, scheduled.at_us) for scheduled in history.schedule]
    end = int(history.plan.minutes * 60 * US_PER_S)
    steps.append(ScenarioStep(RepairAll(), end))
    steps.append(
        ScenarioStep(
            at_us=end, expect=Expectation(heal_limit_us(history.plan, history.schedule) / US_PER_S, healthy=True)
        )
    )
    steps += (ScenarioStep(Submit(op.AddVm(vm, str(SPARE_LUNS[0]))), end) for vm in _never_added(history))
    lab = history.plan.lab or lab_of(replace(history.plan.definition(), name=cluster_name(name)))
    return Scenario(name, why, lab, tuple(map(accepting_any_reply, steps)), history.seed, history.plan.requests_every_s)


LayeredFault = tuple[bool, ScheduledAction]
"""A fault, preceded by a flag that is True if the fault targets the guest cluster."""


class NestedShrinker:
    """Shrinks a failing nested history. Raises DoesNotFail if the history passes when it is replayed."""

    def __init__(self, plan: NestedPlan, found: NestedVerdict, limit: int = 300) -> None:
        self.plan = plan
        self.seed = found.verdict.seed
        self.schedule: tuple[LayeredFault, ...] = tuple(
            sorted(
                [(False, scheduled) for scheduled in found.host_schedule]
                + [(True, scheduled) for scheduled in found.nested_schedule],
                key=lambda entry: entry[1].at_us,
            )
        )
        self.kind = kind_of(found.verdict.broken)
        self.runs = 0
        self._limit = limit
        self.found = found
        if not self._try(self.schedule):
            raise DoesNotFail(f"seed {self.seed} does not fail when its recorded faults are replayed")

    def _try(self, schedule: tuple[LayeredFault, ...]) -> bool:
        """If the schedule fails in the same way, adopt it and return True."""
        self.runs += 1
        last = max((scheduled.at_us for _, scheduled in schedule), default=0)
        minutes = min(self.plan.hosts.minutes, (last + SETTLE_US + 30 * US_PER_S) / US_PER_S / 60)
        plan = replace(self.plan, hosts=replace(self.plan.hosts, minutes=minutes))
        hosts = [scheduled for cluster, scheduled in schedule if not cluster]
        nested = [scheduled for cluster, scheduled in schedule if cluster]
        verdict = run_nested_history(plan, self.seed, hosts, nested, with_verdict=True)
        if verdict.verdict.ok or kind_of(verdict.verdict.broken) != self.kind:
            return False
        self.plan, self.found, self.schedule = plan, verdict, schedule
        return True

    def shrink(self, progress: Callable[[str], None]) -> NestedVerdict:
        """Remove faults until none can be removed or the run limit is reached."""

        def attempt(schedule: tuple[LayeredFault, ...]) -> bool:
            if self.runs >= self._limit or not self._try(schedule):
                return False
            progress(f"{self.runs} runs: {len(self.schedule)} faults")
            return True

        _remove_chunks(lambda: self.schedule, attempt)
        return self.found
