"""Recognises Windows events by provider and id, or by their text. The data is in `known_events`."""

import re
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import Any, Final

from . import codes
from .events import Fields, Kind, LogEvent, Statement
from .phrases import PhraseIndex
from .records import Line

CLUSTER_PROVIDERS: Final = ("FailoverClustering", "Hyper-V-High-Availability", "ClusSvc")
_CLUSSVC_IDS: Final = frozenset({1000, 1042, 1057, 1066, 1069, 1073, 1135, 1205})
"""The ids of ClusSvc, the provider up to Windows Server 2003, that are known to mean the same in FailoverClustering."""
TRUNCATED_PROVIDER: Final = 34
"""Some tools cut a provider's name to this many characters."""
ANY_PROVIDER: Final = "*"
"""The provider of an event that each storage driver logs under its own name."""
THIS_NODE: Final = "this node"
UNNAMED: Final = {"node": "a node", "resource": "a resource", "volume": "a volume", "group": "a role"}
"""What to call an object whose name is not in the event."""
_QUOTES: Final = "'\"\u2018\u2019\u201c\u201d\u201e\u00ab\u00bb\u300c\u300d"
_QUOTED: Final = re.compile(rf"(?<![A-Za-z])[{_QUOTES}]\s?([^{_QUOTES}]+?)\s?[{_QUOTES}](?![A-Za-z])")
_FIELD: Final = re.compile(r"\{(\w+)\}")


@dataclass(frozen=True, slots=True)
class CatalogueEntry:
    """One event of the catalogue. `known_events/names.toml` describes the fields."""

    provider: str
    ids: Sequence[int]
    meaning: str
    text: Sequence[str] = ()
    more: Sequence[str] = ()
    values: str = ""
    contains: str = ""
    kind: str = "SYMPTOM"
    cause: str = ""
    advice: str = ""
    is_stated: bool = False
    has_reason: bool = False


@dataclass(frozen=True, slots=True)
class FailureReason:
    """A sentence that gives the reason for a failure, inside the message of another event."""

    text: Sequence[str]
    meaning: str
    advice: str


def _load(name: str) -> dict[str, Any]:
    return tomllib.loads((files(__package__) / "known_events" / f"{name}.toml").read_text(encoding="utf-8"))


_NAMES: Final = _load("names")
_TABLES: Final = tuple(map(_load, ("cluster_nodes", "cluster_resources", "hyper_v", "system")))
ENTRIES: Final = tuple(
    CatalogueEntry(provider, **row) for table in _TABLES for provider, rows in table["events"].items() for row in rows
)
REASONS: Final = tuple(FailureReason(**row) for table in _TABLES for row in table.get("reasons", ()))


def _phrase(template: str) -> str:
    """Return the longest literal part of a template, other than the words that are in every line about a VM."""
    parts: list[str] = re.split(r"\{\w+\}|\.\.\.|'(?:Virtual Machine )?", template)
    return max(parts, key=len).strip()


_TEMPLATES: Final = tuple((_phrase(template), (template, entry)) for entry in ENTRIES for template in entry.text)
_INDEX: Final = PhraseIndex(_TEMPLATES)
PHRASES: Final = tuple(dict.fromkeys(phrase for phrase, _ in _TEMPLATES))


@cache
def _pattern(template: str) -> re.Pattern[str]:
    quote = f"[{_QUOTES}]"
    pattern = re.escape(template).replace(r"\.\.\.", ".{0,400}?")
    pattern = re.sub(r"^'\\\{(\w+)\\\}'", rf"'(?P<\1>[^{_QUOTES[1:]}\\x27]{{1,200}})'", pattern)
    pattern = re.sub(r"\\\{(\w+)\\\}$", r"(?P<\1>[^ ]*[^ .,])", pattern)
    pattern = re.sub(r"\\\{(\w+)\\\}", r"(?P<\1>.{1,260}?)", pattern)
    return re.compile(pattern.replace(r")'\ ", r")'\ ?").replace("'", quote))


def _extract(templates: Sequence[str], text: str) -> dict[str, str] | None:
    """Return the values of all templates that match, the first taking precedence, or None if none matches."""
    matches = [found for template in templates if (found := _pattern(template).search(text))]
    values = {name: value.strip() for found in reversed(matches) for name, value in found.groupdict().items()}
    return values if matches else None


def is_provider(written: str, provider: str) -> bool:
    """Return True if `written` names `provider`, with or without "Microsoft-Windows-", and possibly truncated."""
    name, provider = (spelling.lower().replace(" ", "") for spelling in (written, provider))
    name = name.removeprefix("microsoft-windows-")
    return name == provider or (len(written) == TRUNCATED_PROVIDER and provider.startswith(name))


@cache
def _with_id(provider: str, number: int) -> tuple[CatalogueEntry, ...]:
    if is_provider(provider, "ClusSvc") and number in _CLUSSVC_IDS:
        provider = "FailoverClustering"
    found = (entry for entry in ENTRIES if number in entry.ids)
    return tuple(entry for entry in found if entry.provider == ANY_PROVIDER or is_provider(provider, entry.provider))


def to_event(line: Line) -> LogEvent | None:
    """Return the event for a record, or None if the catalogue does not have it.

    A record with a provider and an id is never recognised by its text alone: other providers use similar sentences.
    """
    if line.provider and line.event_id is not None:
        entries = _with_id(line.provider, line.event_id)
        text = " ".join((line.text or " ".join(line.data.values())).split()) if entries else ""
        entries = tuple(entry for entry in entries if re.search(entry.contains, text))
        best = next((entry for entry in entries if _extract(entry.text, text) is not None), None)
        best = best or next((entry for entry in entries if entry.contains), None)
        return _event(best or entries[-1], (line.event_id,), line, text) if entries else None
    text = " ".join(line.text.split())
    for template, entry in _INDEX.find(text):
        if _pattern(template).search(text):
            at = entry.text.index(template) if len(entry.text) == len(entry.ids) else 0
            return _event(entry, tuple(entry.ids[at : at + 1]), line, text)
    return None


def _event(entry: CatalogueEntry, ids: tuple[int, ...], line: Line, text: str) -> LogEvent:
    about = Fields(_values(entry, line, text))
    wanted = [name for name in _FIELD.findall(entry.meaning + entry.advice) if name != "here"]
    unnamed = {name: UNNAMED.get(name, "(not named)") for name in wanted if not about[name]}
    about = about | unnamed
    description = entry.meaning.format_map(about | {"here": THIS_NODE})
    if unnamed and line.text:
        description += f" (the event reads: {text[:200]})"
    if not entry.cause:
        return LogEvent(Kind[entry.kind], line, about, ids, description)
    template, advice, is_stated = entry.meaning, entry.advice, entry.is_stated
    if entry.has_reason:
        advice = codes.advice(about["status"]) or advice
        is_stated = bool(codes.advice(about["status"]))
        for reason in REASONS:
            if (values := _extract(reason.text, text)) is not None:
                template, advice, is_stated = f"{template}: {reason.meaning}", reason.advice, True
                about = about | values
                break
    if about["status"]:
        about["code"] = codes.describe(about["status"])
        template += " ({code})"
    statement = Statement(entry.cause, f"{template}.", advice, is_stated and not unnamed)
    return LogEvent(Kind.SIGNATURE, line, about, ids, description, statement)


def _values(entry: CatalogueEntry, line: Line, text: str) -> dict[str, str]:
    """Return an event's values from its data, or else from its English message, or else from a translated message."""
    names = entry.values.split()
    values = _extract((*entry.text, *entry.more), text)
    if values is None and not line.data:
        values = dict(_labelled(names, text))
    values = _from_data(names, line) | (values or {})
    if "status" not in values and (entry.has_reason or "status" in names):
        values["status"] = codes.most_specific(text)
    return values


def _from_data(names: Sequence[str], line: Line) -> dict[str, str]:
    """Take values by their names in the event's data. The others are numbered alike in every language (%1, %2, ...)."""
    known: dict[str, str] = _NAMES["data_names"]
    is_complete = len(line.data) >= len([name for name in names if name != "status"])  # versions of an event differ
    order = names if is_complete else names[:1]
    numbered = {name: value for name, (key, value) in zip(order, line.data.items(), strict=False) if key not in known}
    named = {known[key]: value for key, value in line.data.items() if known.get(key) in names}
    values = {name: value.strip() for name, value in (numbered | named).items() if name != "_" and value.strip()}
    if "status" in names and codes.number(values.get("status", "")) is None:
        values.pop("status", None)
    return values


def _labelled(names: Sequence[str], text: str) -> Iterator[tuple[str, str]]:
    """Yield the quoted values of a translated message that the preceding noun identifies.

    Translations reorder values, so a position means nothing. A noun that precedes several values names none of them.
    """
    if len(names) == 1 and len(only := _QUOTED.findall(text)) == 1:
        return iter([(names[0], only[0])])
    found, end = dict[str, set[str]](), 0
    for quoted in _QUOTED.finditer(text):
        before, end = text[end : quoted.start()].lower()[-30:], quoted.end()
        at, name = max((before.rfind(noun), name) for name, nouns in _NAMES["nouns"].items() for noun in nouns)
        if at >= 0 and name in names:
            found.setdefault(name, set()).add(quoted[1])
    return ((name, values.pop()) for name, values in found.items() if len(values) == 1)
