"""Generate docs/reference/conformance.md: which Windows Server features are emulated, and what verifies them.

The rows are in tests/repo/conformance.toml. Tests name their rows with the `conforms` marker, which is read from the
source without running them. With --check, exit with status 1 if the page is out of date.
"""

import ast
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from model.cluster.properties import PROFILES
from tests.scenarios.files import ALL

ROOT: Final = Path(__file__).resolve().parents[1]
ROWS: Final = Path("tests/repo/conformance.toml")
DOCUMENT: Final = Path("docs/reference/conformance.md")
MARKER: Final = "conforms"

# The keys that explain a gap, and the status that each gives a row.
REASONS: Final = {"missing": "partly", "not_yet": "not yet", "never": "out of scope"}
STATUSES: Final = ("yes", *REASONS.values())
_KEYS: Final = {
    "feature": {"id": str, "name": str, "profile": str, "means": str, "note": str},
    "case": {"id": str, "name": str, "profile": str, "old": str, "new": str},
}
_OPTIONAL: Final = {"note", "scenarios", *REASONS}


class InvalidRows(Exception):
    """The rows, markers and scenarios are inconsistent. The message has one problem per line."""


@dataclass(frozen=True, slots=True)
class ConformanceRow:
    """A feature or reference case. `tests` holds (file, function) pairs."""

    kind: str
    id: str
    texts: dict[str, str]
    reasons: dict[str, str]
    scenarios: tuple[str, ...]
    tests: tuple[tuple[str, str], ...] = field(default=())

    @property
    def status(self) -> str:
        """One of STATUSES."""
        return next((REASONS[key] for key in self.reasons), "yes")

    def problems(self) -> Iterator[str]:
        evidence = bool(self.tests or self.scenarios)
        for name in self.scenarios:
            if name not in {path.stem for path in ALL}:
                yield f"{self.id}: there is no scenario {name}"
        if len(self.reasons) > 1:
            yield f"{self.id}: give one of {', '.join(self.reasons)}"
        elif not evidence and not self.reasons:
            yield f"{self.id}: no test or scenario covers it; mark one, or give a reason in `not_yet` or `never`"
        elif not evidence and "missing" in self.reasons:
            yield f"{self.id}: no part of it is covered; use `not_yet` or `never` instead of `missing`"
        elif evidence and not self.reasons.keys() <= {"missing"}:
            yield f"{self.id}: a test or scenario covers it; use `missing`, or remove the reason"
        if self.texts["profile"] not in PROFILES:
            yield f"{self.id}: profile is {self.texts['profile']!r}; one of {', '.join(PROFILES)}"


def read(root: Path = ROOT) -> list[ConformanceRow]:
    """Return all rows in file order. Raises InvalidRows with every problem found."""
    tables = tomllib.loads((root / ROWS).read_text(encoding="utf-8"))
    problems = [f"unknown table {name}; one of {', '.join(_KEYS)}" for name in tables.keys() - _KEYS.keys()]
    marks: dict[str, list[tuple[str, str]]] = {}
    for path in sorted((root / "tests").rglob("test_*.py")):
        for name, test in _marks(path, problems):
            marks.setdefault(name, []).append((path.relative_to(root).as_posix(), test))
    rows: list[ConformanceRow] = []
    for kind in _KEYS:
        for table in tables.get(kind, []):
            found = _row(kind, table, marks, problems)
            if found is not None:
                rows.append(found)
    known = [row.id for row in rows]
    problems += [f"{name} is defined twice" for name in sorted({name for name in known if known.count(name) > 1})]
    for stray in sorted(marks.keys() - set(known)):
        file, test = marks[stray][0]
        problems.append(f"{file}: {test} is marked {MARKER}({stray!r}); no row of {ROWS} has this id")
    for row in rows:
        problems += row.problems()
    if problems:
        raise InvalidRows("\n".join(problems))
    return rows


def _row(
    kind: str, table: dict[str, Any], marks: dict[str, list[tuple[str, str]]], problems: list[str]
) -> ConformanceRow | None:
    row_id = str(table.get("id", f"a {kind} without an id"))
    wanted: dict[str, type] = {**_KEYS[kind], **dict.fromkeys(REASONS, str), "scenarios": list}
    before = len(problems)
    problems += [f"{row_id}: unknown key {key}; one of {', '.join(wanted)}" for key in table.keys() - wanted.keys()]
    problems += [f"{row_id}: {key} is missing" for key in wanted if key not in _OPTIONAL and not table.get(key)]
    problems += [
        f"{row_id}: {key} must be a non-empty {type_.__name__}"
        for key, type_ in wanted.items()
        if key in table and not (isinstance(table[key], type_) and table[key])
    ]
    if len(problems) > before:
        return None
    texts = {key: table.get(key, "") for key in _KEYS[kind]}
    reasons = {key: table[key] for key in REASONS if key in table}
    return ConformanceRow(kind, row_id, texts, reasons, tuple(table.get("scenarios", ())), tuple(marks.get(row_id, ())))


def _marks(path: Path, problems: list[str]) -> Iterator[tuple[str, str]]:
    """Yield (row id, test name) for every `conforms` marker on a test or one of its parameters."""
    source = path.read_text(encoding="utf-8")
    if MARKER not in source:
        return
    tree = ast.parse(source, filename=str(path))
    seen = 0
    for function in ast.walk(tree):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef) or not function.name.startswith("test_"):
            continue
        named: dict[str, None] = {}
        for decorator in function.decorator_list:
            for call in filter(_is_mark, ast.walk(decorator)):
                assert isinstance(call, ast.Call)
                seen += 1
                rows = [a.value for a in call.args if isinstance(a, ast.Constant) and isinstance(a.value, str)]
                if not rows or len(rows) < len(call.args) or call.keywords:
                    problems.append(f"{path.name}:{call.lineno}: {MARKER} takes row ids as string literals")
                named |= dict.fromkeys(rows)
        yield from ((row, function.name) for row in named)
    if seen < sum(isinstance(node, ast.Attribute) and node.attr == MARKER for node in ast.walk(tree)):
        problems.append(f"{path.name}: {MARKER} must decorate a test or mark one of its parameters")


def _is_mark(node: ast.AST) -> bool:
    return isinstance(node, ast.Call) and ast.unparse(node.func) == f"pytest.mark.{MARKER}"


_HEAD: Final = """\
# Conformance with Windows Server

<!-- Generated by `make generate` from tests/repo/conformance.toml. Do not edit. -->

This page compares hvcluster with the public documentation of Windows Server failover clustering. "Since" is the first
version that has the feature; hvcluster offers most features in every profile. "Verified by" counts the tests and
scenarios that fail if the behaviour breaks. To see which, look up the id in `tests/repo/conformance.toml` and in the
tests' `conforms` markers. See also [Differences from Windows Server](../explanation/divergence.md).
"""


def document(rows: list[ConformanceRow]) -> str:
    """Return the text of the page."""
    features, cases = ([row for row in rows if row.kind == kind] for kind in _KEYS)
    lines = [
        _HEAD,
        _line("", *STATUSES, "total"),
        "|---" * (len(STATUSES) + 2) + "|",
        _counted("features", features),
        _counted("reference cases", cases),
        "\n## Features\n",
        "| feature (id) | since | in Windows Server | emulated | verified by |",
        "|---" * 5 + "|",
    ]
    for row in features:
        name = f"{row.texts['name']} (`{row.id}`)"
        lines.append(_line(name, _profile(row), row.texts["means"], _status(row), _evidence(row)))
    lines += [
        "\n## Reference cases\n\nThese are failures whose outcome on Windows Server is published.\n",
        "| id | situation | since | in `ws2008r2` | in `ws2016` and later | emulated | verified by |",
        "|---" * 7 + "|",
    ]
    for row in cases:
        outcomes = row.texts["old"], row.texts["new"]
        lines.append(_line(f"`{row.id}`", row.texts["name"], _profile(row), *outcomes, _status(row), _evidence(row)))
    return "\n".join(lines) + "\n"


def _counted(name: str, rows: list[ConformanceRow]) -> str:
    numbers = [sum(row.status == status for row in rows) for status in STATUSES]
    return _line(name, *map(str, numbers), str(len(rows)))


def _line(*cells: str) -> str:
    return "| " + " | ".join(cell.replace("\n", " ").strip().replace("|", "\\|") for cell in cells) + " |"


def _profile(row: ConformanceRow) -> str:
    note = row.texts.get("note", "")
    return f"`{row.texts['profile']}`" + (f" ({note})" if note else "")


def _status(row: ConformanceRow) -> str:
    return ": ".join([f"**{row.status}**", *row.reasons.values()])


def _evidence(row: ConformanceRow) -> str:
    counts = {"test": len(row.tests), "scenario": len(row.scenarios)}
    return ", ".join(f"{count} {noun}{'s' * (count > 1)}" for noun, count in counts.items() if count)
