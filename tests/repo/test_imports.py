"""The import contracts hold, dependencies are the ones in use, and a core touches nothing outside it."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from typing import Final

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.repo import tree
from tests.repo.tree import imports

#: Top names that this tree itself gives.
PRODUCT: Final = frozenset({*tree.IMPORT_ROOTS, "hvcluster"})
OURS: Final = PRODUCT | {"tests", "tools", "generate", "clients", "hvcluster_client", "chaoshvcluster"}

#: Roots that decide and never do: standard library only, and of it nothing that reaches the world or a clock.
PURE: Final = ("model", "node.core", "san.core")
CORES: Final = PURE[1:]
# fmt: off
WORLD: Final = frozenset({
    "asyncio", "atexit", "concurrent", "contextvars", "ctypes", "datetime", "fcntl", "glob", "http", "importlib",
    "logging", "mmap", "multiprocessing", "os", "pathlib", "platform", "queue", "random", "resource", "sched",
    "secrets", "select", "selectors", "shutil", "signal", "socket", "socketserver", "sqlite3", "ssl", "subprocess",
    "sys", "tempfile", "threading", "time", "urllib", "uuid", "warnings",
})
# fmt: on
#: Built-ins that reach the world, or differ from one process to the next (hash of text, id).
WORLD_CALLS: Final = frozenset({"breakpoint", "eval", "exec", "hash", "id", "input", "open", "print"})


def test_the_import_contracts_hold() -> None:
    """Cores and shells: an import contract, run by the tests, keeps cores apart from shells and processes from each
    other.
    """
    command = [str(Path(sys.executable).parent / "lint-imports"), "--no-logo", "--no-cache"]
    done = subprocess.run(command, cwd=tree.ROOT, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_nobody_imports_what_is_not_asked_for() -> None:
    """A package that is there only because another one needs it is gone when that one is: pyproject.toml names all."""
    project = tomllib.loads((tree.ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    extras = project["project"]["optional-dependencies"]
    run = project["project"]["dependencies"] + [line for extra in extras.values() for line in extra]
    dev = project["dependency-groups"]["dev"]
    provided_by = metadata.packages_distributions()
    broken = []
    for path in tree.python_files():
        tool = tree.module_name(path) is None
        asked = {canonicalize_name(Requirement(line).name) for line in (run + dev if tool else run)}
        for line, imported in imports(".".join(path.relative_to(tree.ROOT).with_suffix("").parts), path):
            top = imported.partition(".")[0]
            givers = {canonicalize_name(name) for name in provided_by.get(top, [])}
            if top not in OURS and top not in sys.stdlib_module_names and not givers & asked:
                broken.append(f"{tree.shown(path)}:{line} imports {imported}")
    assert not broken, "\n".join(broken)


def test_what_is_asked_for_is_imported() -> None:
    """A dependency that nothing imports any more is installed by everybody and helps nobody."""
    project = tomllib.loads((tree.ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    lines = project["dependencies"] + [line for extra in project["optional-dependencies"].values() for line in extra]
    provided_by = metadata.packages_distributions()
    used: set[str] = set()
    for path in tree.product_files():
        late = re.findall(r'import_module\("(\w+)', path.read_text(encoding="utf-8"))
        for imported in (*late, *(name for _, name in imports(tree.module_name(path) or "", path))):
            used |= {canonicalize_name(name) for name in provided_by.get(imported.partition(".")[0], [])}
    unused = {canonicalize_name(Requirement(line).name) for line in lines} - used - {"hvcluster"}
    assert not unused, f"nothing imports {', '.join(sorted(unused))}: remove it from pyproject.toml and run make lock"


def test_what_decides_needs_nothing_but_the_standard_library_and_no_part_that_reaches_the_world() -> None:
    """Cores and shells: cores and the nouns they share have no I/O, no clock, no randomness of their own."""
    broken = []
    for path, module in _modules():
        if not _within(module, PURE):
            continue
        for line, imported in imports(module, path):
            top = imported.partition(".")[0]
            if top in WORLD or (top not in PRODUCT and top not in sys.stdlib_module_names):
                broken.append(f"{tree.shown(path)}:{line} imports {imported}")
    assert not broken, "\n".join(broken)


def test_cores_call_nothing_that_reaches_the_world_and_wait_for_nothing() -> None:
    """Cores and shells: cores are synchronous; a result may not depend on the process that computes it."""
    broken = []
    for path, module in _modules():
        if not _within(module, CORES):
            continue
        for node in ast.walk(tree.parsed(path)):
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in WORLD_CALLS:
                broken.append(f"{tree.shown(path)}:{node.lineno} calls {node.func.id}()")
            if isinstance(node, ast.AsyncFunctionDef | ast.Await | ast.AsyncFor | ast.AsyncWith):
                broken.append(f"{tree.shown(path)}:{node.lineno} is asynchronous")
    assert not broken, "\n".join(broken)


def test_cores_never_iterate_over_a_set() -> None:
    """Cores and shells, contract 4: sorted tuples, never sets (seen where the set is written in the loop itself)."""
    broken = [
        f"{tree.shown(path)}:{loop.lineno if isinstance(loop, ast.For) else loop.iter.lineno}"
        for path, module in _modules()
        if _within(module, CORES)
        for loop in ast.walk(tree.parsed(path))
        if isinstance(loop, ast.For | ast.comprehension) and _is_set(loop.iter)
    ]
    assert not broken, f"iterates over a set; sort it: {broken}"


@pytest.mark.parametrize("package", ["node", "san"])
def test_the_package_around_a_core_loads_nothing(package: str) -> None:
    """Importing `node.core` runs `node/__init__.py` first: that file must stay without imports."""
    init = tree.ROOT / package / "__init__.py"
    assert not list(imports(package, init)), f"{tree.shown(init)} imports something"


def _modules() -> Iterator[tuple[Path, str]]:
    for path in tree.product_files():
        module = tree.module_name(path)
        if module is not None:
            yield path, module


def _within(name: str, prefixes: tuple[str, ...]) -> bool:
    return any(name == prefix or name.startswith(prefix + ".") for prefix in prefixes)


def _is_set(node: ast.expr) -> bool:
    return isinstance(node, ast.Set | ast.SetComp) or (
        isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in {"set", "frozenset"}
    )
