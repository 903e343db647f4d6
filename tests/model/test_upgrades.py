"""Stored JSON is upgraded when it is read, and is refused if it has anything unknown. Messages are never upgraded."""

import json

import pytest

from model.cluster.properties import Properties
from model.cluster.vocabulary import INITIAL_ID
from model.formats import canonical_json, upgrades
from model.formats.canonical_json import Malformed
from model.formats.version import FORMAT
from node.core.interface.commands import COMMANDS, Batch, SetResourceDesired
from orchestrator.driver.stored import StoredProbes

EARLIER_BATCH = b'{"is":"Batch","commands":[{"is":"SetResource","group":"G","resource":"R","online":true}]}'


def test_renamed_command_is_read_from_storage_but_not_from_the_network() -> None:
    assert upgrades.load_tagged(COMMANDS, EARLIER_BATCH) == Batch((SetResourceDesired("G", "R", online=True),))
    with pytest.raises(Malformed):
        canonical_json.load_tagged(COMMANDS, EARLIER_BATCH)


def test_unknown_property_never_takes_a_default() -> None:
    """msgspec alone would ignore the key, because `Properties` is a dataclass."""
    stored = canonical_json.dump(Properties(quarantine_threshold=77))
    assert upgrades.load(Properties, stored).quarantine_threshold == 77
    with pytest.raises(Malformed, match="unknown key `quarantine_limit`"):
        upgrades.load(Properties, stored.replace(b"quarantine_threshold", b"quarantine_limit"))


def test_change_of_an_unknown_property_is_never_ignored() -> None:
    with pytest.raises(Malformed, match="quarantine_limit"):
        upgrades.load_tagged(COMMANDS, b'{"is":"SetProperty","name":"quarantine_limit","value":77}')


def test_step_leaves_the_present_shape_alone() -> None:
    upgraded = upgrades.load(StoredProbes, b'{"probes":[["DB",{"port":5432}]]}')
    assert [(vm, vm_id, probe.port) for vm, vm_id, probe in upgraded.probes] == [("DB", INITIAL_ID, 5432)]
    indented = json.dumps(json.loads(canonical_json.dump(upgraded)), indent=2)  # so that the steps run again
    assert upgrades.load(StoredProbes, indented.encode()) == upgraded


@pytest.mark.parametrize(
    "data", [b"", b"[]", b"null", b'{"probes":5}', b'{"probes":[5]}', b'{"probes":["ab"]}', b"\xff"]
)
def test_invalid_json_is_malformed_also_where_a_step_reads_it(data: bytes) -> None:
    with pytest.raises(Malformed):
        upgrades.load(StoredProbes, data)


@pytest.mark.parametrize("table", [upgrades.RENAMED, upgrades.STEPS])
def test_rows_are_in_the_order_of_their_formats(table: tuple[upgrades.RenamedType | upgrades.UpgradeStep, ...]) -> None:
    formats = [row.format for row in table]
    assert formats == sorted(formats)
    assert formats[-1] <= FORMAT
