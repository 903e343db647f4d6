"""Every guarantee in SECURITY.md has tests, which security_guarantees.toml names."""

import re
import tomllib
from itertools import chain

from tests.repo.tree import ROOT

GUARANTEES = tomllib.loads((ROOT / "tests" / "repo" / "security_guarantees.toml").read_text(encoding="utf-8"))
PAGE = (ROOT / "SECURITY.md").read_text(encoding="utf-8").partition("## What is not protected")[0]


def unwrapped(text: str) -> str:
    return " ".join(text.split())


def test_every_quoted_guarantee_is_on_the_page() -> None:
    assert [words for words in GUARANTEES if words not in unwrapped(PAGE)] == []


def test_every_list_item_of_the_page_has_a_test() -> None:
    items = re.findall(r"^ *- .*(?:\n +[^- ].*)*", PAGE, re.MULTILINE)
    assert items
    for item in map(unwrapped, items):
        assert any(tests and words in item for words, tests in GUARANTEES.items()), item


def test_every_named_test_exists() -> None:
    missing = set(chain.from_iterable(GUARANTEES.values()))
    for file in (ROOT / "tests").rglob("test_*.py"):
        missing -= set(re.findall(r"def (test_\w+)", file.read_text(encoding="utf-8")))
    assert missing == set()
