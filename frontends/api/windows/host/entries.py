"""The entries of a host's tables: the built-in ones, then those of the lab file, then the changes that scripts made.

All have the format of the lab file's `[windows]` table, and a later entry overrides an earlier one.
"""

import functools
import time
import tomllib
from collections.abc import Iterable, Mapping
from importlib import resources
from typing import Any, Final

from frontends.api.windows import history
from frontends.api.windows.view import WindowsView
from model.cluster.properties import PROFILES
from model.errors import Exit, Failure, not_emulated
from model.formats.toml_reader import Report, Table
from model.lab.windows import WINDOWS_KEYS, Entry, read_windows

MAX_CHANGES: Final = 2000
"""The limit on the entries of one kind that scripts add. The oldest events make room, as in a circular log."""


@functools.cache
def built_in() -> Mapping[str, Any]:
    """Return the contents of `built_in.toml`."""
    return tomllib.loads((resources.files(__package__) / "built_in.toml").read_text(encoding="utf-8"))


def entries(view: WindowsView, kind: str) -> list[Entry]:
    """Return the host's entries of one kind. Those that scripts added have the time `at_us`."""
    releases = PROFILES[: PROFILES.index(view.properties.profile) + 1]
    layers = [*(built_in().get(release, {}) for release in releases), view.declared, view.changes]
    found = (entry for layer in layers for entry in layer.get(kind, ()))
    return [entry for entry in found if not entry.get("nodes") or view.host.name in entry["nodes"]]


def merged(kind: str, key: str, found: Iterable[Entry]) -> list[Entry]:
    """Merge the entries with the same `key` in any case, add the defaults, and sort them by that key."""
    defaults = {name: key.default for name, key in (WINDOWS_KEYS[kind].keys or {}).items()}
    by_key: dict[str, Entry] = {}
    for entry in found:
        first = by_key.get(entry[key].lower(), defaults | entry)
        by_key[entry[key].lower()] = first | entry | {key: first[key]}
    return [by_key[name] for name in sorted(by_key)]


def add(view: WindowsView, kind: str, values: Mapping[str, Any]) -> None:
    """Store a script's change to the host. Raises Failure if it is invalid, or if there are too many."""
    report = Report()
    table = Table(report, (), {kind: [{**values, "nodes": [view.host.name]}]}, WINDOWS_KEYS)
    entry = read_windows(table, [view.host.name])[kind][0]
    if report.problems:
        raise Failure(Exit.USAGE, report.problems[0].text, report.problems[0].remedy)
    with view.lab.driver.host_data.changing() as changes:
        kept = changes.get(kind, [])
        if kind == "event":
            kept = kept[1 - MAX_CHANGES :]
        else:
            kept = [earlier for earlier in kept if earlier != entry | {"at_us": earlier["at_us"]}]
        if len(kept) >= MAX_CHANGES:
            text = f"scripts have made {MAX_CHANGES} changes of the kind {kind!r}, which is the limit"
            raise Failure(Exit.REFUSED, text, "start over with a new lab (`hvc up --fresh`)")
        changes[kind] = [*kept, entry | {"at_us": time.time_ns() // 1000}]


def boot_us(view: WindowsView) -> int:
    """Return when the host last started."""
    log = view.lab.fact_log
    return history.boot_us(log.facts, view.node) or log.origin_us


def how_to_add(kind: str) -> str:
    """Return the remedy for something that a host lacks."""
    return f"add it to the lab file as [[windows.{kind}]]"


def lacks(what: str, kind: str) -> Failure:
    """Return the failure for something that Windows has and the host's tables lack."""
    return not_emulated(what, how_to_add(kind))
