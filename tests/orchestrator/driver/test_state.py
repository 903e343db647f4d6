"""Lab directories written by earlier versions remain readable."""

from __future__ import annotations

from pathlib import Path

from model.formats import canonical_json
from orchestrator.driver import state, stored
from sim.faults.labs import Plan


def test_definition_with_old_file_witness_key_is_read(tmp_path: Path) -> None:
    directory, definition = state.LabDir(tmp_path), Plan().definition()
    directory.make()
    earlier = canonical_json.dump(definition).replace(b"file_witness", b"tag_witness")
    assert b"tag_witness" in earlier
    directory.definition.write_bytes(earlier)
    assert stored.cluster(directory) == definition


def test_a_definition_of_format_1_is_read(tmp_path: Path) -> None:
    """Fails when `ClusterDefinition` changes without a migration, which would make every stored lab unreadable."""
    directory = state.LabDir(tmp_path)
    directory.definition.write_bytes(Path(__file__).with_name("cluster-format-1.json").read_bytes())
    definition = stored.cluster(directory)
    assert definition is not None
    assert (definition.id, [group.name for group in definition.groups]) == ("228f9b856bfe", ["D1"])
