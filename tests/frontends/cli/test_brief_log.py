"""The short form of the cluster log, which containers print."""

from frontends.console.state.recordings import recorded
from model.cluster.vocabulary import US_PER_S
from model.history.brief import brief_line
from model.history.facts import FactKind
from model.lab import lab_file
from model.scenario.faults import KillProcess
from sim.scenario.cluster import simulated_lab
from tests.repo.tree import ROOT


def test_one_kill_is_told_in_a_few_lines_with_node_names() -> None:
    simulation = simulated_lab(lab_file.load(ROOT / "compose" / "lab.toml"), requests_every_s=5)
    definition = simulation.hosts.world.definition
    simulation.start()
    simulation.run_until(10 * US_PER_S)
    earlier = len(recorded(definition, simulation.facts(), []))
    simulation.inject(KillProcess("HyperV-1"))
    simulation.run_until(25 * US_PER_S)
    lines = []
    for fact in recorded(definition, simulation.facts(), [])[earlier:]:
        kind = FactKind.__members__.get(fact.kind)
        if kind is not None and (line := brief_line(kind, fact.reason, fact.about, definition)):
            lines.append(line)
    story = "\n".join(lines)
    assert len(lines) <= 10, story
    assert f"{FactKind.NODE_DOWN.meaning} (HyperV-1)" in story
    assert f"{FactKind.GROUP_ASSIGNED.meaning} (D1, HyperV-" in story
    assert f"{FactKind.VM_ONLINE.meaning} (D1)" in story
