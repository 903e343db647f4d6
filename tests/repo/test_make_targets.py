"""Every `make` command that the repository mentions exists, and `make help` lists every target."""

import re
from typing import Final

import pytest

from tests.repo import tree
from tools import generate
from tools.bench import __main__ as bench

pytestmark = pytest.mark.lint

MAKEFILE: Final = (tree.ROOT / "Makefile").read_text(encoding="utf-8")
TARGETS: Final = {name for names in re.findall(r"^([a-z][a-z -]*):", MAKEFILE, re.MULTILINE) for name in names.split()}
NAMES: Final = {"bench": bench.NAMES, "generate": generate.NAMES}
_COMMAND: Final = re.compile(r"(?:`|\brun |^|(?=make \S+ [A-Z_]+=))make ([a-z][a-z-]*)(?: NAME=([a-z-]+))?", re.M)
"""The start of a command, as opposed to the verb in a sentence."""


def test_every_mentioned_target_and_name_exists() -> None:
    more = [
        path for folder in (".github", "compose", "examples", "tools/locks") for path in (tree.ROOT / folder).rglob("*")
    ]
    generated = [path for path in (tree.ROOT / "clients").rglob("*.py") if tree.is_generated(path)]
    mentions = {
        (tree.relative(path), target, name)
        for path in (*tree.text_files(), *more, *generated)
        if path.is_file()
        for target, name in _COMMAND.findall(path.read_text(encoding="utf-8", errors="replace"))
    }
    assert ("CONTRIBUTING.md", "bench", "failover") in mentions
    unknown = [
        mention
        for mention in mentions
        if mention[1] not in TARGETS or mention[2] not in ("", *NAMES.get(mention[1], ()))
    ]
    assert not unknown, f"see `make help`; these do not exist: {sorted(unknown)}"


def test_only_prerequisites_are_missing_from_the_help() -> None:
    listed = set(re.findall(r"^([a-z-]+):.*## ", MAKEFILE, re.MULTILINE))
    assert TARGETS - listed == {"help", "setup-console", "setup-dev"}
