"""Import contracts, declared dependencies, and the purity of the cores."""

import ast
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator, Mapping
from functools import cache
from importlib import metadata
from pathlib import Path
from typing import Final

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.repo import tree
from tests.repo.tree import imports

pytestmark = [pytest.mark.xdist_group("syntax-trees"), pytest.mark.lint]

# Top-level names that this repository provides.
PRODUCT: Final = frozenset({*tree.IMPORT_ROOTS, "hvcluster"})
OURS: Final = PRODUCT | {"tests", "tools", "generate", "clients", "hvcluster_client", "chaoshvcluster"}

# Packages that may import only msgspec and the standard library, excluding I/O, clocks and randomness.
PURE: Final = ("model", "node.core", "san.core")
CORES: Final = PURE[1:]
# fmt: off
IMPURE_MODULES: Final = frozenset({
    "asyncio", "atexit", "concurrent", "contextvars", "ctypes", "datetime", "fcntl", "glob", "http", "importlib",
    "logging", "mmap", "multiprocessing", "os", "pathlib", "platform", "queue", "random", "resource", "sched",
    "secrets", "select", "selectors", "shutil", "signal", "socket", "socketserver", "sqlite3", "ssl", "subprocess",
    "sys", "tempfile", "threading", "time", "urllib", "uuid", "warnings",
})
# fmt: on
# What else a part of the model may import.
ALSO_ALLOWED: Final = {
    "model.lab": ("pathlib", "urllib.parse"),  # reads a lab file and its files, and parses a cloud witness's URL
    "model.changes.version": ("pathlib",),  # reads the size and the time of a lab file's images
    "model.formats.html_page": ("pathlib", "jinja2"),  # reads the reports' templates
    "model.formats.toml_writer": ("tomli_w",),
    "model.formats.yaml_writer": ("yaml",),
}
# Built-ins that do I/O or whose result differs between processes.
IMPURE_BUILTINS: Final = frozenset({"breakpoint", "eval", "exec", "hash", "id", "input", "open", "print"})


def test_the_import_contracts_hold() -> None:
    command = [str(Path(sys.executable).parent / "lint-imports"), "--no-logo", "--no-cache"]
    done = subprocess.run(command, cwd=tree.ROOT, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_every_imported_package_is_declared() -> None:
    """A transitive dependency can disappear when its parent is upgraded."""
    project = tomllib.loads((tree.ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    extras = project["project"]["optional-dependencies"]
    run = project["project"]["dependencies"] + [line for extra in extras.values() for line in extra]
    dev = project["dependency-groups"]["dev"]
    provided_by = _distributions_by_package()
    for_product = {canonicalize_name(Requirement(line).name) for line in run}
    for_tools = for_product | {canonicalize_name(Requirement(line).name) for line in dev}
    broken = []
    for path in tree.python_files():
        if path.is_relative_to(tree.ROOT / "tests/docker/applications"):
            continue  # their test installs what they need in an environment of its own
        declared = for_tools if tree.module_name(path) is None else for_product
        for line, imported in imports(".".join(path.relative_to(tree.ROOT).with_suffix("").parts), path):
            top = imported.partition(".")[0]
            givers = {canonicalize_name(name) for name in provided_by.get(top, [])}
            if top not in OURS and top not in sys.stdlib_module_names and not givers & declared:
                broken.append(f"{tree.relative(path)}:{line} imports {imported}")
    assert not broken, "\n".join(broken)


def test_every_dependency_is_imported() -> None:
    project = tomllib.loads((tree.ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    lines = project["dependencies"] + [line for extra in project["optional-dependencies"].values() for line in extra]
    provided_by = _distributions_by_package()
    used: set[str] = set()
    for path in tree.product_files():
        late = re.findall(r'import_module\("(\w+)', path.read_text(encoding="utf-8"))
        for imported in (*late, *(name for _, name in imports(tree.module_name(path) or "", path))):
            used |= {canonicalize_name(name) for name in provided_by.get(imported.partition(".")[0], [])}
    unused = {canonicalize_name(Requirement(line).name) for line in lines} - used - {"hvcluster"}
    assert not unused, (
        f"nothing imports {', '.join(sorted(unused))}: remove it from pyproject.toml and run make generate NAME=locks"
    )


def test_cores_and_model_import_only_pure_modules() -> None:
    broken = []
    for path, module in _modules():
        if not _within(module, PURE):
            continue
        also_allowed = next((names for part, names in ALSO_ALLOWED.items() if _within(module, (part,))), ())
        for line, imported in imports(module, path):
            if _within(imported, ("msgspec", *also_allowed)):
                continue
            top = imported.partition(".")[0]
            if top in IMPURE_MODULES or (top not in PRODUCT and top not in sys.stdlib_module_names):
                broken.append(f"{tree.relative(path)}:{line} imports {imported}")
    assert not broken, "\n".join(broken)


def test_cores_are_synchronous_and_call_no_impure_builtins() -> None:
    broken = []
    for path, module in _modules():
        if not _within(module, CORES):
            continue
        for node in ast.walk(tree.parsed(path)):
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in IMPURE_BUILTINS:
                broken.append(f"{tree.relative(path)}:{node.lineno} calls {node.func.id}()")
            if isinstance(node, ast.AsyncFunctionDef | ast.Await | ast.AsyncFor | ast.AsyncWith):
                broken.append(f"{tree.relative(path)}:{node.lineno} is asynchronous")
    assert not broken, "\n".join(broken)


def test_cores_never_iterate_over_a_set() -> None:
    """Detects only sets that are written in the loop itself."""
    broken = [
        f"{tree.relative(path)}:{loop.lineno if isinstance(loop, ast.For) else loop.iter.lineno}"
        for path, module in _modules()
        if _within(module, CORES)
        for loop in ast.walk(tree.parsed(path))
        if isinstance(loop, ast.For | ast.comprehension) and _is_set(loop.iter)
    ]
    assert not broken, f"iterates over a set; sort it: {broken}"


@pytest.mark.parametrize("package", ["node", "san"])
def test_parent_package_of_a_core_has_no_imports(package: str) -> None:
    """Importing `node.core` runs `node/__init__.py` first."""
    init = tree.ROOT / package / "__init__.py"
    assert not list(imports(package, init)), f"{tree.relative(init)} imports something"


@cache
def _distributions_by_package() -> Mapping[str, list[str]]:
    return metadata.packages_distributions()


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
