"""The directory of a lab: what earlier versions have written there is still understood."""

from __future__ import annotations

from pathlib import Path

from model.formats import canonical_json
from orchestrator.driver import state
from sim.faults.labs import Plan


def test_a_definition_with_the_earlier_word_for_a_file_witness_is_read(tmp_path: Path) -> None:
    """A lab whose definition cannot be read would get another cluster id, and its nodes would refuse their data."""
    directory, definition = state.LabDir(tmp_path), Plan().definition()
    directory.make()
    earlier = canonical_json.dump(definition).replace(b"file_witness", b"tag_witness")
    assert b"tag_witness" in earlier
    directory.definition.write_bytes(earlier)
    assert state.cluster(directory) == definition
