"""The stored scenario of each mutant: a shrunk history that fails with the mutant and passes without it.

The files in `scenarios/` have the steps of an ordinary scenario. In place of its `lab` they have the simulator's
`plan`, because a scenario's lab has neither short timeouts nor VMs that overwrite sectors.
"""

import re
from contextlib import suppress
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any, Final

from model.cluster.definition import FileWitnessKind
from model.formats.toml_reader import Key, Report, Schema, Table, parse_toml
from model.formats.toml_writer import format_entry
from model.lab.write_scenario import format_step
from model.scenario.read_steps import LabNames, read_steps
from model.scenario.scenario import ScenarioError, ScenarioStep, accepting_any_reply
from model.values import replace
from sim.explore.shrink import DoesNotFail, History, Shrinker
from sim.faults.labs import Plan
from sim.faults.layout_changes import NEW_VMS
from sim.faults.schedule import ScheduledAction
from tests.mutants.catalogue import named
from tests.mutants.hunt import CpuLimitExceeded, cpu_limit, first_failure, histories_of
from tests.mutants.patching import Mutant, applied

FOLDER: Final = Path(__file__).parent / "scenarios"
REFRESH: Final = "make bench NAME=mutants ARGS=--refresh"
TIMINGS: Final = 100
"""The number of seeds with which a scenario is tried. Here a seed chooses only delays, and neither lab nor faults."""

_KEYS: Final[Schema] = {
    "detected_as": Key(str, required=True),
    "search_seed": Key(int, required=True),
    "seed": Key(int, required=True),
    "plan": Key(object),
    "step": Key(dict, many=True),
}
_ONLY_FOR_DRAWING: Final = ("fault_every_s", "operations", "checkpoints", "layout_changes", "disk_work")
"""The fields of a plan that choose random faults, and so have no effect on a replay."""


@dataclass(frozen=True, slots=True)
class StoredScenario:
    """A history, the violation in it, and the seed of the random search from which it was shrunk."""

    history: History
    detected_as: str
    search_seed: int


def path_of(mutant: Mutant) -> Path:
    return FOLDER / f"{mutant.name}.toml"


def load(mutant: Mutant) -> StoredScenario:
    """Read a mutant's scenario. Raises FileNotFoundError or ScenarioError."""
    path = path_of(mutant)
    return _parse(str(path), path.read_text(encoding="utf-8"))


def search_seed_of(mutant: Mutant) -> int:
    """Return the seed at which the random search last found a mutant, or 0. The steps need not be valid."""
    if not path_of(mutant).exists():
        return 0
    _, document = parse_toml(path_of(mutant).read_bytes())
    return int(document["search_seed"])


def save(mutant: Mutant, scenario: StoredScenario) -> None:
    path_of(mutant).write_text(_format(scenario), encoding="utf-8", newline="\n")


def replay(mutant: Mutant, scenario: StoredScenario) -> StoredScenario | None:
    """Return the scenario with the first seed, from its own, under which the mutant fails, or None.

    One more message in the protocol shifts all later random delays. The same faults then usually still expose the
    mutant, but a narrow race may need other delays.
    """
    first = scenario.history.seed
    histories = (replace(scenario.history, seed=seed) for seed in range(first, first + TIMINGS))
    try:
        failure = first_failure(mutant, histories)
    except CpuLimitExceeded:
        return None
    if failure is None:
        return None
    history, verdict = failure
    return StoredScenario(history, _summary(verdict.broken), scenario.search_seed)


def shrink(mutant: Mutant, history: History, search_seed: int, cpu_s: float) -> StoredScenario:
    """Shrink a history that exposes the mutant, for at most `cpu_s`. Raises DoesNotFail."""
    with applied(mutant):
        shrinker = Shrinker(history)
        with suppress(CpuLimitExceeded), cpu_limit(cpu_s):
            shrinker.shrink()
    return StoredScenario(shrinker.best, _summary(shrinker.verdict.broken), search_seed)


def renew(name: str, cpu_s: float = 0) -> str:
    """Replay a mutant's scenario, shrink it for `cpu_s`, and save it. Return why it needs a new scenario, or ""."""
    mutant = named(name)
    try:
        scenario = replay(mutant, load(mutant))
    except (FileNotFoundError, ScenarioError, AssertionError) as error:
        return str(error)
    if scenario is None:
        return f"{name}: its scenario no longer exposes it"
    if cpu_s:
        scenario = shrink(mutant, scenario.history, scenario.search_seed, cpu_s)
    if violation := scenario.history.run().broken:
        return f"{name}: its scenario fails without it: {violation}"
    save(mutant, scenario)
    return ""


def rewrite(name: str, search_seed: int, cpu_s: float) -> str:
    """Save a newly shrunk scenario for a mutant. Return what is wrong with the file, or ""."""
    mutant = named(name)
    try:
        failure = first_failure(mutant, histories_of(search_seed))
        assert failure is not None, f"seed {search_seed} does not expose {name}"
        history, verdict = failure
        save(mutant, shrink(mutant, replace(history, schedule=verdict.performed), search_seed, cpu_s))
    except CpuLimitExceeded, DoesNotFail:
        return f"{name}: seed {search_seed} does not end or cannot be replayed; raise search_seed in {path_of(mutant)}"
    return renew(name)


def _summary(violation: str) -> str:
    plain = re.sub(r"^seed \d+(, [\d.]+ s)?: ", "", violation)
    return plain if len(plain) <= 160 else plain[:157] + "..."


def _format(scenario: StoredScenario) -> str:
    history = scenario.history
    lines = [
        f"# Written by `{REFRESH}`.",
        format_entry("detected_as", scenario.detected_as),
        format_entry("search_seed", scenario.search_seed),
        format_entry("seed", history.seed),
        "",
        "[plan]",
        *(format_entry(key, value) for key, value in _table_of(history.plan).items()),
    ]
    for scheduled in history.schedule:
        step = accepting_any_reply(ScenarioStep(scheduled.action, scheduled.at_us))
        lines += ["", "[[step]]", *format_step(step)]
    return "\n".join(lines) + "\n"


def _parse(file: str, data: str) -> StoredScenario:
    text, document = parse_toml(data)
    top = Table(Report(file, text, name_tables=True), (), document, _KEYS)
    plan = _plan_of(document["plan"])
    names = LabNames.of(plan.definition())
    names = replace(names, vms=(*names.vms, *NEW_VMS))  # random faults also name VMs that were never added
    steps = read_steps(top, names, None) if "step" in document else ()
    schedule = tuple(ScheduledAction(step.at_us or 0, step.action) for step in steps if step.action is not None)
    scenario = StoredScenario(History(plan, top.get("seed"), schedule), top.get("detected_as"), top.get("search_seed"))
    if top.report.problems:
        raise ScenarioError(file, top.report.messages())
    return scenario


def _table_of(plan: Plan) -> dict[str, Any]:
    table: dict[str, Any] = {"nodes": plan.nodes, "vms": plan.vms}
    for field in fields(plan):
        value = getattr(plan, field.name)
        if value != field.default and field.name not in _ONLY_FOR_DRAWING:
            table[field.name] = value
    if plan.properties:
        table["properties"] = dict(plan.properties)
    if plan.file_witness is not None:
        table["file_witness"] = plan.file_witness.value
    return table


def _plan_of(table: dict[str, Any]) -> Plan:
    values = dict(table)
    values["properties"] = tuple(table.get("properties", {}).items())
    if "file_witness" in table:
        values["file_witness"] = FileWitnessKind(table["file_witness"])
    return Plan(**values)
