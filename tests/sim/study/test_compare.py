"""Which cluster helps against what: every cell of the table in docs/guest-clusters.md, with the real cores."""

from __future__ import annotations

from pathlib import Path

import pytest

from sim.cli.compare import expectations, main, unmet
from sim.study.compare import ON_DISK, Topology, Trouble, play
from sim.study.compare_report import TABLE_MARKS, said
from sim.study.report import into
from tests.conftest import sample
from tests.house import tree

EXPECTED = expectations(tree.ROOT / "studies" / "compare.toml")
DOCUMENT = (tree.ROOT / "docs" / "guest-clusters.md").read_text(encoding="utf-8")
CELLS = [(trouble, topology) for trouble in Trouble for topology in sample(list(Topology), 2)]
"""Every fault, on two of the topologies in each run."""


@pytest.mark.parametrize(("trouble", "topology"), CELLS, ids=lambda each: each.name.lower())
def test_each_fault_does_to_each_topology_what_the_table_says(trouble: Trouble, topology: Topology) -> None:
    """Issue 6: the matrix of faults and topologies, each cell asserted, and the document says what came out."""
    cell = play(topology, trouble)
    assert unmet(cell, EXPECTED[trouble, topology]) == ""
    assert (cell.lost > 0) is (trouble in ON_DISK and not topology.nested), "only a restored disk is an older one"
    row = next(line for line in DOCUMENT.splitlines() if line.startswith(f"| {trouble.value} |"))
    assert row.split(" | ")[1 + list(Topology).index(topology)].removesuffix(" |") == said(cell)


def test_expectations_that_lack_a_cell_are_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Bad input: what is missing is named, before anything is played."""
    file = tmp_path / "some.toml"
    file.write_text('["host killed"]\nnone = "soon"\n', encoding="utf-8")
    with pytest.raises(SystemExit):
        main(["--expect", str(file)])
    assert "[\"host killed\"] none is 'soon'" in capsys.readouterr().err


def test_a_document_without_the_marks_is_left_alone() -> None:
    """Bad input: a table is written between its marks, or nowhere."""
    with pytest.raises(ValueError, match="are not both in it"):
        into("# A document\n", "| |", TABLE_MARKS)
