"""The lock: it answers pyproject.toml, says what and not where from, and its files agree."""

from __future__ import annotations

import itertools
import re
import tomllib
from typing import Final

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.repo import tree

LOCKS: Final = ("requirements.lock", "requirements-console.lock", "requirements-dev.lock")
"""Each holds what the one before it holds, and more."""
_PIN: Final = re.compile(r"^(?P<name>[A-Za-z0-9._-]+)==(?P<version>[^\s;]+)")


def _pins(lock: str) -> dict[str, str]:
    lines = (tree.ROOT / "tools" / "locks" / lock).read_text(encoding="utf-8").splitlines()
    return {canonicalize_name(found["name"]): found["version"] for line in lines if (found := _PIN.match(line))}


def _asked_for(lock: str) -> list[Requirement]:
    project = tomllib.loads((tree.ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    groups = project["dependency-groups"]
    extras = project["project"]["optional-dependencies"]
    console = [line for line in extras["api"] + extras["console"] if not line.startswith("hvcluster")]
    more = [[], console, groups["dev"]]
    lines = [line for part in more[: LOCKS.index(lock) + 1] for line in part]
    return [Requirement(line) for line in [*project["project"]["dependencies"], *groups["build"], *lines]]


@pytest.mark.parametrize("lock", LOCKS)
def test_the_lock_answers_pyproject(lock: str) -> None:
    """Repository: what pyproject.toml asks for is pinned within its bounds (remedy: make lock)."""
    pins = _pins(lock)
    unanswered = [
        f"{asked} (pinned: {pins.get(canonicalize_name(asked.name), 'not at all')})"
        for asked in _asked_for(lock)
        if not asked.specifier.contains(pins.get(canonicalize_name(asked.name), "0.dev0"))
    ]
    assert not unanswered, f"make lock; not answered: {unanswered}"


@pytest.mark.parametrize("lock", LOCKS)
def test_the_lock_names_no_place(lock: str) -> None:
    """docs/decisions/0001: the same lock installs from any index; it holds no address, option or path."""
    lines = (tree.ROOT / "tools" / "locks" / lock).read_text(encoding="utf-8").splitlines()
    places = [
        f"{lock}:{number}: {line}"
        for number, line in enumerate(lines, 1)
        if "://" in line or "file:" in line or " /" in line or (line.lstrip().startswith("-") and "--hash=" not in line)
    ]
    assert not places, places


@pytest.mark.parametrize("lock", LOCKS)
def test_every_pin_has_its_hashes(lock: str) -> None:
    """docs/decisions/0001: nothing is installed that is not the file that was locked."""
    text = (tree.ROOT / "tools" / "locks" / lock).read_text(encoding="utf-8").replace("\\\n", " ")
    bare = [line for line in text.splitlines() if _PIN.match(line) and "--hash=sha256:" not in line]
    assert not bare, f"pins without a hash: {bare}"


def test_the_locks_agree() -> None:
    """docs/decisions/0001: what the tests run with is what the product runs with."""
    for smaller, larger in itertools.pairwise(_pins(lock) for lock in LOCKS):
        apart = {name: (version, larger.get(name)) for name, version in smaller.items() if larger.get(name) != version}
        assert not apart, f"make lock; these differ: {apart}"
