"""Parses a scenario file and reports all its problems, each with a line number and a remedy.

`embedded` reads the lab, and `model.scenario.read_steps` reads the steps.
"""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.policy import Priority
from model.formats.toml_groups import NOT_BLANK
from model.formats.toml_reader import Key, Report, Schema, Table, TomlSyntaxError, parse_toml
from model.operations import NewCluster
from model.scenario.actions import Submit
from model.scenario.criteria import CRITERIA_KEYS, Criteria, read_criteria
from model.scenario.faults import KillProcess, StartProcess
from model.scenario.read_steps import LabNames, read_steps
from model.scenario.scenario import Expectation, ScenarioError, ScenarioStep
from model.scenario.targets import ALL_NODES, LEADER, OWNER_OF

from . import embedded, lab_file
from .lab import Lab

RECOVERY_S: Final = 900
"""The time limit in the default scenario of a lab file. It exceeds the 240 s that an isolated host keeps its VMs."""
_FILE_KEYS: Final[Schema] = {
    "why": Key(str, "", pattern=(NOT_BLANK[0], "a sentence that says what the scenario shows"), required=True),
    "seed": Key(int, limits=(0, 2**63 - 1)),
    "requests_every_s": Key(float, 1.0, limits=(0.01, 3600)),
    "lab": Key(object),
    "verdict": Key(dict, keys=CRITERIA_KEYS),
    "step": Key(dict, many=True),
}


@dataclass(frozen=True, slots=True)
class Scenario:
    """A parsed scenario file.

    If its first step has `at_us`, it begins when the lab starts; otherwise it begins once the lab is healthy. `seed`
    (None for any) applies only to the simulator. `requests_every_s` is the interval between a client's writes.
    `outside_file` is the lab file that the scenario names, if that is not in or below the scenario's own folder.
    `note` belongs next to the result.
    """

    name: str
    why: str
    lab: Lab
    steps: tuple[ScenarioStep, ...]
    seed: int | None = None
    requests_every_s: float = 1.0
    outside_file: Path | None = None
    criteria: Criteria | None = None
    note: str = field(default="", compare=False)

    @property
    def timed(self) -> bool:
        """True if the steps have absolute times."""
        return bool(self.steps) and self.steps[0].at_us is not None

    @property
    def definition(self) -> ClusterDefinition:
        """The host cluster."""
        return self.lab.definition(self.name)

    @property
    def nested(self) -> ClusterDefinition | None:
        """The guest cluster, if there is one."""
        return self.lab.nested[0].definition(f"{self.name}-guests") if self.lab.nested else None


def parse(file: str, data: str | bytes, lab: Lab | None = None) -> Scenario:
    """Parse `data`, the contents of `file`. The scenario is named after the file. Raises ScenarioError.

    If `lab` is given, it replaces the scenario's own lab. If the file is a lab file, return its default scenario, in
    which one host fails and returns. The lab of a scenario always has a `time_scale` of 1.
    """
    try:
        text, document = parse_toml(data)
    except TomlSyntaxError as error:
        raise ScenarioError(file, [str(error)]) from None
    name = file.replace("\\", "/").rpartition("/")[2].removesuffix(".toml")
    if lab_file.is_lab(document):
        top = Table(Report(file, text), (), {}, _FILE_KEYS)
        return _host_failure(name, _checked(top, lab or lab_file.read(top.report, document)))
    top = Table(Report(file, text, name_tables=True), (), document, _FILE_KEYS)
    path = None if lab else embedded.lab_path(top)
    why, seed, interval_s = top.get("why").strip(), top.get("seed"), top.get("requests_every_s")
    lab = lab or embedded.read_lab(top, name)
    if lab is None:
        raise ScenarioError(file, top.report.messages())
    hosts, *nested = (LabNames.of(cluster_lab.definition(name)) for cluster_lab in (lab, *lab.nested))
    steps = read_steps(top, hosts, nested[0] if nested else None)
    criteria = read_criteria(top.table("verdict")) if "verdict" in top else None
    lab = _checked(top, lab)
    inside = path is None or path.resolve().is_relative_to(Path(file).parent.resolve())
    outside_file = None if inside or path is None else path.resolve()
    return Scenario(name, why, lab, steps, seed, interval_s, outside_file, criteria)


def _checked(top: Table, lab: Lab) -> Lab:
    """Return the lab as a scenario uses it. Raises ScenarioError if it is unsuitable, or if the file has a problem."""
    if len(lab.nested) > 1:
        top.error(
            "lab", f"the lab has {len(lab.nested)} guest clusters", "a scenario supports one, so remove the others"
        )
    hosts, *nested = (LabNames.of(cluster_lab.definition("")) for cluster_lab in (lab, *lab.nested))
    for name in (role for cluster in nested for role in cluster.vms if role in hosts.nodes + hosts.vms):
        top.error("lab", f"the name {name!r} is already in use", "rename the guest role, so that steps can refer to it")
    if top.report.problems:
        raise ScenarioError(top.report.file, top.report.messages())
    return embedded.at_time_scale(lab, 1.0)


def _host_failure(name: str, lab: Lab) -> Scenario:
    """Return the scenario that kills the owner of the lab's first VM, and then repairs it."""
    groups = tuple(
        group.name for group in lab.definition(name).groups if group.policy.priority is not Priority.NO_AUTO_START
    )
    victim = OWNER_OF + groups[0] if groups else LEADER
    fails_over = bool(groups) and sum(not node.outside for node in lab.nodes) > 1
    recovered = Expectation(RECOVERY_S, online=groups, moved=groups[:1]) if fails_over else None
    steps: tuple[ScenarioStep, ...] = (
        ScenarioStep(KillProcess(victim), expect=recovered),
        ScenarioStep(StartProcess(ALL_NODES), expect=Expectation(RECOVERY_S, healthy=True)),
    )
    if lab.bare:
        creation = Submit(NewCluster("Cluster1"), retry=True)
        steps = (ScenarioStep(creation, expect=Expectation(RECOVERY_S, healthy=True)), *steps)
    why = (
        f"This is a lab file, so it gets a default scenario: {'a cluster is created, ' * lab.bare}the {victim} dies, "
        f"{'every VM must run on the other hosts, ' * fails_over}and the lab must be healthy after the host returns."
    )
    note = f"only the {victim} was killed, so the design was not covered; `hvc chaos` and `hvc assess` cover it"
    return Scenario(name, why, lab, steps, note=note)
