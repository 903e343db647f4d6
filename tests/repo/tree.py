"""Lists and parses the hand-written files of the repository."""

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]

# The source folders. All are packages, except `protos`, which contains one.
IMPORT_ROOTS: Final = (
    "protos",
    "model",
    "node",
    "san",
    "orchestrator",
    "sim",
    "runs",
    "runtime",
    "analysis",
    "frontends",
)

_WRITTEN: Final = (*IMPORT_ROOTS, "hvcluster", "clients", "tests", "tools", "docs", ".ci")
_BY_MAKE_CLIENT: Final = frozenset(
    f"clients/python/{m}.py" for m in ("hvcluster_client/calls", "hvcluster_client/models", "chaoshvcluster/actions")
)
_SKIPPED: Final = frozenset({"__pycache__", "node_modules"})
_TEXT: Final = frozenset(
    {".py", ".pyi", ".proto", ".sh", ".md", ".toml", ".yaml", ".yml", ".conf", ".html", ".js", ".css"}
)


def is_generated(path: Path) -> bool:
    return "_pb2" in path.name or path.relative_to(ROOT).as_posix() in _BY_MAKE_CLIENT


@cache
def text_files() -> tuple[Path, ...]:
    """Return every hand-written text file, including tests and documentation."""
    top = [path for path in ROOT.iterdir() if path.is_file()]
    below = [path for folder in _WRITTEN for path in (ROOT / folder).rglob("*") if path.is_file()]
    return tuple(
        sorted(
            path
            for path in top + below
            if (path.suffix in _TEXT or path.name in {"Makefile", "Dockerfile", "run", "newcomer"})
            and not is_generated(path)
            and not _SKIPPED.intersection(path.parts)
        )
    )


@cache
def python_files() -> tuple[Path, ...]:
    """Return every hand-written Python file, including tests."""
    return tuple(path for path in text_files() if path.suffix == ".py")


@cache
def product_files() -> tuple[Path, ...]:
    """Return every hand-written Python file except tests."""
    return tuple(path for path in python_files() if not path.is_relative_to(ROOT / "tests"))


@cache
def parsed(path: Path) -> ast.Module:
    return ast.parse(path.read_text(encoding="utf-8"), filename=str(path))


def statements(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the statements and clauses below `node`. Unlike `ast.walk`, skip expressions, which are most of a tree."""
    for block in ("body", "handlers", "cases", "orelse", "finalbody"):
        for child in getattr(node, block, ()):
            yield child
            yield from statements(child)


def module_name(path: Path) -> str | None:
    """Return a file's module name, such as `node.core.node`, or None for a tool or test."""
    parts = path.relative_to(ROOT).with_suffix("").parts
    parts = parts[1:] if parts[:2] == ("protos", "hvcluster") else parts
    if parts[0] not in ("hvcluster", *IMPORT_ROOTS[1:]):
        return None
    return ".".join(part for part in parts if part != "__init__")


def relative(path: Path) -> str:
    """Return the path relative to the repository root."""
    return path.relative_to(ROOT).as_posix()


def imports(name: str, path: Path) -> Iterator[tuple[int, str]]:
    """Yield the line number and full name of everything that module `name` imports, inside functions too."""
    package = name if path.name == "__init__.py" else name.rpartition(".")[0]
    for node in statements(parsed(path)):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            above = package.split(".")[: len(package.split(".")) - node.level + 1] if node.level else []
            base = ".".join([*above, *filter(None, [node.module])])
            yield from ((node.lineno, f"{base}.{alias.name}") for alias in node.names)
