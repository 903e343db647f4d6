"""What if: a branch without a change is the history itself, and each change takes it another way."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import US_PER_S
from model.scenario.faults import Fault, FaultKind
from model.scenario.read_file import parse
from sim.scenario.branches import BranchPoint, Change, branch_point_after, changed, play
from sim.scenario.run import run
from tests.conftest import amount

STORIES = sorted((Path(__file__).parents[2] / "examples" / "scenarios").glob("*.toml"))


def start_of(file: Path, at: float) -> tuple[BranchPoint, int]:
    """A story that has been told, to branch off after this share of its time; and when it ended."""
    scenario = parse(str(file), file.read_bytes())
    outcome = run(scenario)
    end = int(outcome.virtual_s * US_PER_S)
    return BranchPoint(scenario, outcome.performed, int(end * at), 1 if scenario.seed is None else scenario.seed), end


@pytest.mark.parametrize("file", STORIES[:: amount(8, 1)], ids=lambda file: file.stem)
def test_a_branch_without_a_change_is_the_history(file: Path) -> None:
    """What if: a history is played again fact for fact, whatever happened in it."""
    start, end = start_of(file, 0.5)
    branch = play(start, Change(), end - start.at_us)
    told = run(start.scenario, start.seed).facts
    assert [fact for fact in branch.facts if fact.at < end] == [fact for fact in told if fact.at < end]
    assert branch.problem == ""


def test_a_fault_where_it_begins_changes_nothing_before(tmp_path: Path) -> None:
    """What if: "kill HyperV-2 now", with and without what happened later."""
    start, end = start_of(next(file for file in STORIES if file.stem == "node-killed"), 0.2)
    killed = Change((Fault(FaultKind.KILL, "HyperV-2"),))
    both, alone = (play(start, change, end) for change in (killed, replace(killed, later=False)))
    told = run(start.scenario, start.seed).facts
    for branch in (both, alone):
        assert [f for f in branch.facts if f.at < start.at_us] == [f for f in told if f.at < start.at_us]
    assert [each.fault.target for each in alone.performed] == ["HyperV-2"]
    assert len(both.performed) > 1


def test_another_witness_or_version_is_so_from_the_beginning() -> None:
    """What if: "without the witness", "as Windows Server 2012"; what the lab file says of properties stays."""
    start, _ = start_of(next(file for file in STORIES if file.stem == "node-killed"), 0.2)
    definition = start.scenario.definition
    assert definition.witness_lun is not None
    assert not changed(definition, Change(witness="none")).has_witness
    cloud = changed(definition, Change(witness="cloud"))
    assert (cloud.file_witness, cloud.witness_lun) == (FileWitnessKind.CLOUD, None)
    back = changed(cloud, Change(witness="disk"))
    assert back.witness_lun not in {group.lun for group in back.groups}
    own = replace(definition, properties=replace(definition.properties, same_subnet_delay_ms=500))
    older = changed(own, Change(profile="ws2012")).properties
    assert (older.profile, older.dynamic_witness, older.same_subnet_delay_ms) == ("ws2012", False, 500)


def test_a_lab_is_brought_to_where_a_running_one_is() -> None:
    """What if: hosts that are dead or paused are so before a branch begins."""
    start, _ = start_of(next(file for file in STORIES if file.stem == "node-killed"), 0.2)
    faults = [Fault(FaultKind.PAUSE, "HyperV-1"), Fault(FaultKind.KILL, "HyperV-2")]
    begun = branch_point_after(start.scenario.definition, faults)
    assert [each.fault for each in begun.faults] == faults
    branch = play(begun, Change(), 10 * US_PER_S)
    kinds = {(fact.kind.name, dict(fact.about).get("peer")) for fact in branch.facts if fact.at < begun.at_us}
    assert {("NODE_PAUSED", 1), ("NODE_DOWN", 2)} <= kinds
