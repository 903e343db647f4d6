"""`make rooms`: the folders of the product as rooms, who imports whom, written into ARCHITECTURE.md from the code.

A room is a folder with modules. Imports for types alone, and inside functions, count like all others.
With `--check` (`make lint`) nothing is written: the house is measured, and status 1 says that it breaks a rule.
"""

from __future__ import annotations

import argparse
import ast
import sys
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[1]
PARTS: Final = ("model", "runtime", "node", "san", "sim", "orchestrator", "console")
DOCUMENT: Final = ROOT / "ARCHITECTURE.md"
BEGIN: Final = "<!-- rooms: written by `make rooms` -->"
END: Final = "<!-- end of rooms -->"

MAX_IN_A_ROOM: Final = 14
"""Nobody holds more modules of one folder in the head."""
MODULES_BELOW: Final = 370
"""The budget of the whole product. What is new belongs to a module that is there, unless it is a subject of its own."""
PICTURED: Final = ("node/core", "node", "san", "sim", "orchestrator")

Graph = dict[str, set[str]]
"""Who imports whom, by path from the root: rooms, such as "node/core/raft"."""


def modules() -> dict[str, Path]:
    """Every module of the product, by its full name."""
    found = {}
    for path in sorted(file for part in PARTS for file in (ROOT / part).rglob("*.py")):
        parts = path.relative_to(ROOT).with_suffix("").parts
        found[".".join(parts[:-1] if parts[-1] == "__init__" else parts)] = path
    return found


@cache
def imports(name: str, path: Path) -> tuple[tuple[int, str], ...]:
    """Line and full name of all that a module imports, at its top or inside a function, for types alone or not."""
    return tuple(_imports(name, path))


def _imports(name: str, path: Path) -> Iterator[tuple[int, str]]:
    package = name if path.name == "__init__.py" else name.rpartition(".")[0]
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            above = package.split(".")[: len(package.split(".")) - node.level + 1] if node.level else []
            base = ".".join([*above, *filter(None, [node.module])])
            # `from node import driver` imports a module, `from time import monotonic` a name of one.
            yield from ((node.lineno, f"{base}.{alias.name}") for alias in node.names)


def room_of(path: Path) -> str:
    """The folder of a module, from the root."""
    return path.parent.relative_to(ROOT).as_posix()


def module_arrows() -> Graph:
    """Which module imports which others, by their full names."""
    known = modules()
    graph: Graph = {}
    for name, path in known.items():
        named = {full if full in known else full.rpartition(".")[0] for _, full in imports(name, path)}
        graph[name] = (named & known.keys()) - {name}
    return graph


def arrows() -> Graph:
    """Which room imports from which others."""
    room = {name: room_of(path) for name, path in modules().items()}
    graph: Graph = {each: set() for each in room.values()}
    for name, others in module_arrows().items():
        graph[room[name]] |= {room[other] for other in others} - {room[name]}
    return graph


def sizes() -> Counter[str]:
    """How many modules with code each room has; an `__init__.py` that only says what lives there is none."""
    return Counter(
        room_of(path)
        for path in modules().values()
        if path.name != "__init__.py" or len(ast.parse(path.read_text(encoding="utf-8")).body) > 1
    )


def problems() -> Iterator[str]:
    """Every rule of the house that is broken, with what to do about it."""
    counted = sizes()
    if counted.total() >= MODULES_BELOW:
        yield f"{counted.total()} modules are not under {MODULES_BELOW}: merge files that are one thing"
    for room, count in counted.items():
        if count > MAX_IN_A_ROOM:
            yield f"{room} has {count} modules, more than {MAX_IN_A_ROOM}: split it by meaning"
    for one, other in (*circles(arrows()), *circles(module_arrows())):
        yield f"{one} and {other} import each other in a circle: move what both need below them"


def circles(graph: Graph) -> list[tuple[str, str]]:
    """Pairs of rooms, or of modules, that reach each other, in order of their names."""
    reached = {room: _reached(graph, room) for room in graph}
    return sorted((a, b) for a in graph for b in graph if a < b and b in reached[a] and a in reached[b])


def _reached(graph: Graph, start: str) -> set[str]:
    seen: set[str] = set()
    left = [start]
    while left:
        for room in graph[left.pop()] - seen:
            seen.add(room)
            left.append(room)
    return seen


def purpose(room: str) -> str:
    """The first sentence of what a room says of itself."""
    said = ast.get_docstring(ast.parse((ROOT / room / "__init__.py").read_text(encoding="utf-8"))) or ""
    return " ".join(said.split()).partition(". ")[0].rstrip(".")


def table() -> str:
    """A row for each room: what lives there, and which rooms of the same part it imports from."""
    graph = arrows()
    lines = ["| room | what lives there | imports from |", "|---|---|---|"]
    for part in PARTS:
        for room in sorted(room for room in graph if room == part or room.startswith(f"{part}/")):
            near = sorted(other.removeprefix(f"{part}/") for other in graph[room] if other.startswith(f"{part}/"))
            lines.append(f"| `{room}` | {purpose(room)} | {', '.join(near)} |")
    return "\n".join(lines)


def picture() -> str:
    """The rooms of each large part as a Mermaid chart. An arrow that follows from others is left out."""
    graph = arrows()
    part_of = {room: next((part for part in PICTURED if f"{room}/".startswith(f"{part}/")), "") for room in graph}
    lines = ["```mermaid", "flowchart LR"]
    for number, part in enumerate(PICTURED):
        inside = {room for room in graph if part_of[room] == part}
        near = {room: graph[room] & inside for room in sorted(inside)}
        lines.append(f'  subgraph part{number} ["{part}"]')
        for room, others in near.items():
            direct = sorted(others.difference(*(_reached(near, other) for other in others)))
            box = f'{room.replace("/", "_")}["{room.removeprefix(part + "/")}"]'
            lines.append(f"    {box}" + (f" --> {' & '.join(direct).replace('/', '_')}" if direct else ""))
        lines.append("  end")
    return "\n".join([*lines, "```"])


def written(text: str) -> str:
    """The document with the rooms of today. Raises ValueError where it has no place for them."""
    before, begin, rest = text.partition(BEGIN)
    _, end, after = rest.partition(END)
    if not begin or not end:
        raise ValueError(f"there is no place between {BEGIN!r} and {END!r}")
    return f"{before}{BEGIN}\n{picture()}\n\n{table()}\n{END}{after}"


def main() -> int:
    """Write picture and table, or check the house; returns the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="count modules and look for circles")
    if parser.parse_args().check:
        counted, wrong = sizes(), list(problems())
        print(f"{counted.total()} modules in {len(counted)} rooms, at most {max(counted.values())} in one")
        print("\n".join(wrong) or "no circle of modules, and none of rooms")
        return int(bool(wrong))
    DOCUMENT.write_text(written(DOCUMENT.read_text(encoding="utf-8")), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
