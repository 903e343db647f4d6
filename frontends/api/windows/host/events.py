"""A host's event logs: the cluster's events, those of the host's starts and stops, and the entries of `[windows]`."""

from collections import Counter
from collections.abc import Iterator
from typing import Final, NamedTuple

from frontends.api.windows import history
from frontends.api.windows.view import Object, WindowsView
from model.cluster.properties import PROFILES
from model.cluster.vocabulary import US_PER_S
from model.history.event_ids import EVENTS
from model.history.fact_codes import FactCode
from model.lab.windows import LEVELS, WINDOWS_KEYS
from orchestrator.observe.events import logs

from .entries import built_in, entries


class _Event(NamedTuple):
    at_us: int
    log: str
    source: str
    id: int
    level: str
    message: str
    is_built_in: bool = True


_LIFE: Final = {
    "boot": (("EventLog", 6005, "Information", "the host has started"),),
    "crash": (
        ("Microsoft-Windows-Kernel-Power", 41, "Critical", "the host has restarted without shutting down first"),
        ("EventLog", 6008, "Error", "the last shutdown of the host was unexpected"),
    ),
    "shutdown": (
        ("User32", 1074, "Information", "an administrator has shut down or restarted the host"),
        ("EventLog", 6006, "Information", "the host is shutting down"),
    ),
    "start": (("Service Control Manager", 7036, "Information", "the Cluster Service entered the running state"),),
    "stop": (("Service Control Manager", 7036, "Information", "the Cluster Service entered the stopped state"),),
}
"""The System log's events for each of `history.life`."""
_OF_CLUSTER_SERVICE: Final = ("Microsoft-Windows-FailoverClustering", "Service Control Manager")
_WORKER: Final = "Microsoft-Windows-Hyper-V-Worker"
_POWER: Final[dict[tuple[str, str], tuple[int, str]]] = {
    ("VM_ONLINE", FactCode.BOOTED): (18500, "was started"),
    ("VM_ONLINE", FactCode.RESTORED): (18596, "was restored"),
    ("VM_STOPPED", "terminated"): (18502, "was turned off"),
    ("VM_STOPPED", "shutdown"): (18504, "was shut down"),
    ("VM_STOPPED", "saved"): (18510, "was saved"),
}
"""The worker process's event for a fact with this kind, and this cause or code."""


def _events(view: WindowsView) -> Iterator[_Event]:
    """Yield the host's events. Bare hosts run the same program as nodes, but log nothing of a cluster service."""
    changes = [fact for fact in view.lab.fact_log.facts if fact.kind in ("CLUSTER_CREATED", "CLUSTER_DESTROYED")]
    for event in _all_events(view):
        following = next((fact for fact in changes if fact.wall_us > event.at_us), None)
        was_bare = view.definition.bare if following is None else following.kind == "CLUSTER_CREATED"
        is_of_cluster = event.is_built_in and event.source in _OF_CLUSTER_SERVICE
        if not (was_bare and is_of_cluster):
            yield event


def _all_events(view: WindowsView) -> Iterator[_Event]:
    log = view.lab.fact_log
    defaults = {name: key.default for name, key in (WINDOWS_KEYS["event"].keys or {}).items()}
    for given in entries(view, "event"):
        configured = defaults | given
        at_us = configured.get("at_us") or log.origin_us - configured["age_s"] * US_PER_S
        yield _Event(
            at_us,
            configured["log"],
            configured["source"],
            configured["id"],
            configured["level"],
            configured["message"],
            is_built_in=False,
        )
    for at_us, what in history.life(log.facts, view.node):
        yield from (_Event(at_us, "System", *event) for event in _LIFE[what])
    for fact in (fact for fact in log.facts if fact.node == view.node):
        if power := _POWER.get((fact.kind, fact.about.get("cause", fact.code))):
            text = f"{fact.about['group']!r} {power[1]}"
            yield _Event(fact.wall_us, f"{_WORKER}-Admin", _WORKER, power[0], "Information", text)
    for entry in logs.entries(log.facts, view.definition):
        if entry.fact.node == view.node:
            event = entry.event
            level = event.level.name.capitalize().replace("Debug", "Verbose")
            yield _Event(entry.fact.wall_us, event.channel.value, event.provider, event.id, level, entry.message)


def events(view: WindowsView) -> list[Object]:
    """Return the EventLogRecord objects of all logs, newest first."""
    numbers: Counter[str] = Counter()
    found: list[Object] = []
    for event in sorted(_events(view), key=lambda event: event.at_us):
        numbers[event.log.lower()] += 1
        found.append(
            {
                "TimeCreated": history.timestamp(event.at_us),
                "Id": event.id,
                "Level": LEVELS[event.level],
                "LevelDisplayName": event.level,
                "Message": event.message,
                "ProviderName": event.source,
                "LogName": event.log,
                "MachineName": f"{view.host.name}.{view.definition.domain}",
                "is_built_in": event.is_built_in,
                "RecordId": numbers[event.log.lower()],
            }
        )
    return found[::-1]


def _logged_ids(view: WindowsView) -> list[int]:
    """Return the ids of the events that the host can have."""
    ids = {*EVENTS, *(number for number, _ in _POWER.values())}
    ids.update(entry["id"] for entry in entries(view, "event") if "id" in entry)
    for life_events in _LIFE.values():
        ids.update(number for _, number, _, _ in life_events)
    return sorted(ids)


def event_logs(view: WindowsView) -> list[Object]:
    """Return the EventLogConfiguration objects. A log is classic unless it has the name of a provider's channel."""
    found: dict[str, Object] = {}

    def log(name: str) -> Object:
        classic = "/" not in name and not name.lower().startswith("microsoft-")
        new = {"LogName": name, "IsClassicLog": classic, "IsEnabled": True, "RecordCount": 0, "LastWriteTime": None}
        return found.setdefault(name.lower(), new | {"ProviderNames": {}})

    for entry in entries(view, "log"):
        log(entry["name"])["ProviderNames"].update(dict.fromkeys(entry.get("sources", ())))
    for event in sorted(_events(view), key=lambda event: event.at_us):
        row = log(event.log)
        row["ProviderNames"][event.source] = None
        row |= {"RecordCount": row["RecordCount"] + 1, "LastWriteTime": history.timestamp(event.at_us)}
    sources = {entry["name"]: entry["sources"] for entry in built_in()[PROFILES[0]]["log"]}
    logged_ids = _logged_ids(view)
    for row in found.values():
        row |= {"built_in_sources": sources.get(row["LogName"], []), "logged_ids": logged_ids}
    return [row | {"ProviderNames": list(row["ProviderNames"])} for _, row in sorted(found.items())]
