"""The faulty variants of the Promela models fail, and docs/explanation/model.md shows the current results.

`make nightly` also runs the large searches, in which the protocol passes.
"""

import hashlib
from pathlib import Path

import pytest

from tests.repo.tree import ROOT
from tools.spec import check

PAGE = (ROOT / "docs" / "explanation" / "model.md").read_text(encoding="utf-8")
FAILING = [search for search in check.SEARCHES if search.expected != check.HOLDS]


def test_documented_results_are_those_of_the_current_models() -> None:
    files = [*sorted(check.FOLDER.glob("*.pml")), Path(check.__file__)]
    fingerprint = hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()[:16]
    remedy = f"run `make bench NAME=model-check`, and record its results and `{fingerprint}` in the page"
    assert f"`{fingerprint}`" in PAGE, remedy


def test_each_safety_invariant_has_a_faulty_variant() -> None:
    assert {check.LEADER, check.COMMITTED, check.OWNER, check.WRITER} <= {search.expected for search in FAILING}


@pytest.mark.system
@pytest.mark.needs("spin", "cc")
@pytest.mark.parametrize("search", FAILING, ids=lambda search: search.name)
def test_variant_violates_its_invariant_after_the_documented_states(search: check.ModelCheck, tmp_path: Path) -> None:
    result, figures = check.verify(search, tmp_path)
    assert result == search.expected
    assert f"| `{search.name}` | {figures['states']:,.0f} |" in PAGE
