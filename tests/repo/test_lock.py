"""The lock files satisfy pyproject.toml, name no package index, and agree with each other."""

import itertools
import re
import tomllib
from typing import Final

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.repo import tree

LOCKS: Final = ("requirements.lock", "requirements-console.lock", "requirements-dev.lock")
"""Each is a superset of the previous one."""
_PIN: Final = re.compile(r"^(?P<name>[A-Za-z0-9._-]+)==(?P<version>[^\s;]+)")


def _pins(lock: str) -> dict[str, str]:
    lines = (tree.ROOT / "tools" / "locks" / lock).read_text(encoding="utf-8").splitlines()
    return {canonicalize_name(found["name"]): found["version"] for line in lines if (found := _PIN.match(line))}


def _requirements(lock: str) -> list[Requirement]:
    project = tomllib.loads((tree.ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    groups = project["dependency-groups"]
    extras = project["project"]["optional-dependencies"]
    in_image = extras["api"] + extras["console"] + extras["explain"] + extras["winrm"]
    console = [line for line in in_image if not line.startswith("hvcluster")]
    more = [[], console, groups["dev"]]
    lines = [line for part in more[: LOCKS.index(lock) + 1] for line in part]
    return [Requirement(line) for line in [*project["project"]["dependencies"], *groups["build"], *lines]]


@pytest.mark.parametrize("lock", LOCKS)
def test_lock_satisfies_pyproject(lock: str) -> None:
    pins = _pins(lock)
    unsatisfied = [
        f"{declared} (pinned: {pins.get(canonicalize_name(declared.name), 'not at all')})"
        for declared in _requirements(lock)
        if not declared.specifier.contains(pins.get(canonicalize_name(declared.name), "0.dev0"))
    ]
    assert not unsatisfied, f"run `make generate NAME=locks`; not satisfied: {unsatisfied}"


@pytest.mark.parametrize("lock", LOCKS)
def test_lock_names_no_index_or_path(lock: str) -> None:
    """The same lock file must install from any index."""
    lines = (tree.ROOT / "tools" / "locks" / lock).read_text(encoding="utf-8").splitlines()
    places = [
        f"{lock}:{number}: {line}"
        for number, line in enumerate(lines, 1)
        if "://" in line or "file:" in line or " /" in line or (line.lstrip().startswith("-") and "--hash=" not in line)
    ]
    assert not places, places


@pytest.mark.parametrize("lock", LOCKS)
def test_every_pin_has_its_hashes(lock: str) -> None:
    text = (tree.ROOT / "tools" / "locks" / lock).read_text(encoding="utf-8").replace("\\\n", " ")
    bare = [line for line in text.splitlines() if _PIN.match(line) and "--hash=sha256:" not in line]
    assert not bare, f"pins without a hash: {bare}"


def test_the_locks_agree() -> None:
    """Tests must run with the same versions as an installation."""
    for smaller, larger in itertools.pairwise(_pins(lock) for lock in LOCKS):
        apart = {name: (version, larger.get(name)) for name, version in smaller.items() if larger.get(name) != version}
        assert not apart, f"make generate NAME=locks; these differ: {apart}"
