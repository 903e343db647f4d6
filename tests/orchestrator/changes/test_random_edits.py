"""Applying a lab file B to a running A gives the configuration of a fresh B, and keeps the data."""

import re
from random import Random

import pytest

from model.changes.keys import HOSTS
from model.changes.states import ClustersChanging
from model.values import replace
from orchestrator.changes.steps import RefusedPlan
from orchestrator.driver.applied import AppliedLab, EditedLab
from tests.conftest import amount

from .random_labs import random_lab
from .simulated import Document, SimulatedLab, comparable, definition_of, version_of

pytestmark = pytest.mark.search


def disk_ids(lab: SimulatedLab) -> dict[tuple[str, str], int]:
    """Return the id of each VM's disks. The simulator's checkers guard the sectors and the records on each."""
    ids = {}
    for group, disk in lab.world.definition.virtual_disks():
        if group is not None and not group.resources:
            ids[group.name, disk.file_of(group.name)] = disk.id
    return ids


def empty_disks(lab: SimulatedLab, document: Document) -> list[str]:
    """Return the values of `--disk` which say that no new entry is an earlier one."""
    answers: list[str] = []
    while True:
        try:
            lab.plan(lab.compare(document), answers=answers)
        except RefusedPlan as refused:
            asked = re.findall(r"`--disk (\S+=new)`", str(refused))
            if set(asked) <= set(answers):
                raise
            answers += asked
        else:
            return answers


def assert_is_like_fresh(lab: SimulatedLab, document: Document) -> None:
    now = lab.configuration()
    assert comparable(now.definition, uses_witness=now.uses_witness) == comparable(definition_of(version_of(document)))
    assert all(condition.runs for condition in now.conditions.values())


@pytest.mark.parametrize("seed", range(amount(10, 600)))
def test_applied_file_gives_the_configuration_of_a_fresh_lab_and_keeps_every_disk(seed: int) -> None:
    random = Random(seed)
    first, second = random_lab(random, 0), random_lab(random, 1)
    lab = SimulatedLab(first)
    before = disk_ids(lab)
    answers = empty_disks(lab, second)
    if seed % 2:
        lab.apply(second, answers=answers, stop_after=random.randint(1, 20))
    lab.apply(second, answers=() if seed % 2 else answers)
    assert_is_like_fresh(lab, second)
    after = disk_ids(lab)
    kept = {key: disk for key, disk in before.items() if key in after}
    assert kept.items() <= after.items()
    assert all((vm["name"], f"{vm['name']}\\{vm['name']}.vhd") in after for vm in second["vm"])

    assert lab.compare(second).edits == []
    lab.applied = replace(lab.applied, state=ClustersChanging(((HOSTS, "vm"), (HOSTS, "group"), (HOSTS, "properties"))))
    assert lab.apply(second) == [], "even if every key is compared with the cluster again"


@pytest.mark.parametrize("seed", range(amount(20, 600)))
def test_reordered_file_has_no_edits(seed: int) -> None:
    random = Random(seed)
    document = random_lab(random, 0)
    first = version_of(document)
    for vm in document["vm"]:
        random.shuffle(vm.get("disk", []))
        random.shuffle(vm.get("possible", []))
        for disk in (disk for disk in vm.get("disk", []) if "size" in disk):
            disk["size"] = f"{int(disk['size'].split()[0]) * 1024} KB"
    for tables in document.values():
        if isinstance(tables, list):
            random.shuffle(tables)
    applied = AppliedLab.created(first)
    assert EditedLab.compare(applied, version_of(document), definition_of(first)).edits == []
