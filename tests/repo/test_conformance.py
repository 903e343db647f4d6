"""The conformance page matches its rows and the tests' markers."""

from pathlib import Path

import pytest

from tests.repo import tree
from tools import conformance

GOOD = """
[[feature]]
id = "votes"
name = "Votes"
profile = "ws2012"
means = "they are counted"

[[case]]
id = "case-1"
name = "a node dies"
profile = "ws2008r2"
old = "the others live"
new = "the same"
scenarios = ["node-killed"]
"""
MARKED = """
import pytest


@pytest.mark.parametrize("n", [1, pytest.param(2, marks=pytest.mark.conforms("case-1"))])
@pytest.mark.conforms("votes")
def test_votes(n):
    pass
"""


def read_rows(root: Path, rows: str = GOOD, tests: str = MARKED) -> list[conformance.ConformanceRow]:
    """Create a minimal repository and read its rows."""
    (root / "tests" / "repo").mkdir(parents=True)
    (root / conformance.ROWS).write_text(rows, encoding="utf-8")
    (root / "tests" / "test_votes.py").write_text(tests, encoding="utf-8")
    return conformance.read(root)


def test_page_is_up_to_date() -> None:
    written = (tree.ROOT / conformance.DOCUMENT).read_text(encoding="utf-8")
    assert written == conformance.document(conformance.read()), "run `make generate`"


def test_markers_on_tests_and_on_parameters_count_as_evidence(tmp_path: Path) -> None:
    votes, death = read_rows(tmp_path)
    assert (votes.status, votes.tests, votes.scenarios) == ("yes", (("tests/test_votes.py", "test_votes"),), ())
    assert (death.status, death.tests, death.scenarios) == ("yes", votes.tests, ("node-killed",))
    text = conformance.document([votes, death])
    assert "| Votes (`votes`) | `ws2012` | they are counted | **yes** | 1 test |" in text
    assert "| the same | **yes** | 1 test, 1 scenario |" in text


@pytest.mark.parametrize(
    ("rows", "tests", "problem"),
    [
        (
            GOOD,
            MARKED.replace('"votes"', '"vote"'),
            "tests/test_votes.py: test_votes is marked conforms('vote'); no row",
        ),
        (GOOD, MARKED.replace('conforms("votes")', "conforms(NAME)"), "test_votes.py:6: conforms takes row ids"),
        (GOOD, MARKED + '\npytestmark = pytest.mark.conforms("votes")\n', "conforms must decorate a test"),
        (GOOD.replace("node-killed", "a-life"), MARKED, "case-1: there is no scenario a-life"),
        (GOOD, "", "votes: no test or scenario covers it"),
        (GOOD + 'missing = ""', MARKED, "case-1: missing must be a non-empty str"),
        (GOOD + 'not_yet = "later"', MARKED, "case-1: a test or scenario covers it"),
        (GOOD + 'not_yet = "later"\nnever = "no"', MARKED, "case-1: give one of not_yet, never"),
        (GOOD.replace('old = "the', 'missing = "the'), "", "case-1: old is missing"),
        (GOOD.replace("[[case]]", 'missing = "some"\n[[case]]'), "", "votes: no part of it is covered"),
        (GOOD.replace("ws2012", "ws95"), MARKED, "votes: profile is 'ws95'; one of ws2008r2"),
        (GOOD.replace("means", "colour"), MARKED, "votes: unknown key colour"),
        (GOOD.replace("case-1", "votes"), MARKED, "votes is defined twice"),
    ],
)
def test_inconsistent_rows_are_reported(tmp_path: Path, rows: str, tests: str, problem: str) -> None:
    with pytest.raises(conformance.InvalidRows) as caught:
        read_rows(tmp_path, rows, tests)
    assert problem in str(caught.value)
