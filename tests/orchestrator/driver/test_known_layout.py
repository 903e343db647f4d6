"""The cached layout gives every command the cluster's current definition."""

from pathlib import Path

from model.cluster.definition import ClusterDefinition, Role, VirtualDisk
from model.cluster.layout import Layout
from model.cluster.vocabulary import LunId
from orchestrator.driver.known_layout import KnownLayout

A, B, C = (Role(name, VirtualDisk(LunId(lun))) for lun, name in enumerate("ABC", 2))
INITIAL = ClusterDefinition("Lab", "id", (), (C, B), LunId(1))


def test_commands_share_the_newest_layout(tmp_path: Path) -> None:
    """Initial groups keep their order, and an older layout never replaces a newer one."""
    writer, reader = KnownLayout(tmp_path / "layout"), KnownLayout(tmp_path / "layout")
    assert reader.apply_to(INITIAL) is INITIAL
    writer.update(Layout(2, (A, B, C)))
    reader.update(Layout(1, (A,)))
    current = reader.apply_to(INITIAL)
    assert (current.groups, current.witness_lun) == ((C, B, A), None)


def test_damaged_cache_is_replaced_by_the_next_update(tmp_path: Path) -> None:
    """The database is the source of truth, so a damaged cache is not an error."""
    file = tmp_path / "layout"
    file.write_bytes(b"junk")
    assert KnownLayout(file).apply_to(INITIAL) is INITIAL
    KnownLayout(file).update(Layout(1, (A,)))
    assert KnownLayout(file).apply_to(INITIAL).groups == (A,)
