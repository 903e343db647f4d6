"""Rules for causes that lie in a resource, its process, its disk or its storage. Each knows one; none knows another.

They are shown one busy time of a log, never days of it. Letters in brackets name the source: docs/explain.md.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from .cause import AT_ONCE, STAYED_DOWN, Cause, Sure, both, clock, holder, just_before, meaning, near
from .logs import signs
from .logs.case import Case
from .logs.events import Event, Kind


def _by(field: str, found: Iterable[Event]) -> dict[str, list[Event]]:
    """Events by what a field names."""
    named = dict[str, list[Event]]()
    for event in found:
        named.setdefault(event.about[field] or event.about["group"] or "a resource", []).append(event)
    return named


def disk_held(case: Case) -> Iterator[Cause]:
    """170: another initiator holds the disk. The number of the node stands in the key of its reservation (RDM)."""
    unreached = {node for event in case.of(Kind.CANNOT_JOIN) for node in event.numbers("nodes")}
    unreached |= {int(event.about["id"]) for event in case.of(Kind.JOIN_FAILED) if event.about["id"]}
    for disk, found in _by("resource", case.of(Kind.DISK_HELD)).items():
        if any(
            taken.about["resource"] == disk and taken.line.at > found[-1].line.at for taken in case.of(Kind.DISK_TAKEN)
        ):
            continue
        status, owner = found[0].about["status"], holder(found[0])
        if owner in unreached:  # who probably runs the cluster, and holds its disks rightly
            continue
        who = f" Its key is one of {case.node(owner)}." if owner else ""
        failed = case.of(Kind.NO_QUORUM, Kind.GAVE_UP)
        then = " Without that vote the cluster could not form, and the service gave up." if failed else ""
        yield Cause(
            "disk-held",
            f"The storage refused {disk} to {case.here}: {status}, {meaning(status)}.{who}{then}",
            f"See on the storage who holds the reservation of {disk}. Is "
            f"{case.node(owner) if owner else 'another host'} still attached to it? Under a hypervisor, mark "
            "raw-mapped disks as perennially reserved. Clear a reservation only when its holder is off."
            if status == "170"
            else f"Look at the path from {case.here} to {disk}, and whether the storage knows persistent reservations "
            "(Test-Cluster has tests for it). Nobody need hold it.",
            Sure.CERTAIN if status == "170" else Sure.LIKELY,
            (*found, *case.of(Kind.NO_QUORUM, Kind.VOTES_MISSING)),
        )


def telltale(case: Case) -> Iterator[Cause]:
    """A line that names the cause by itself: `signs` has them all."""
    for phrase in dict.fromkeys(event.sign for event in case.of(Kind.SIGN)):
        sign = signs.BY_PHRASE[phrase]
        same = (event for event in case.of(Kind.SIGN) if event.sign == phrase)
        for found in _by("resource", same).values():
            about = found[0].about | {"here": case.here}
            text, advice = sign.text.format_map(about), sign.advice.format_map(about)
            yield Cause(sign.name, text, advice, Sure.CERTAIN, tuple(found))


def deadlock(case: Case) -> Iterator[Cause]:
    """Who does not answer is ended with its process; others in it are victims (FSWH)."""
    for culprit, found in _by("resource", case.of(Kind.DEADLOCK)).items():
        restarted = near(found[0], case.of(Kind.VICTIM))
        victims = tuple(sorted({event.about["resource"] for event in restarted} - {culprit}))
        shares = near(found[0], case.of(Kind.SHARE_FAILED))
        server = shares[0].about["share"].lstrip("\\").partition("\\")[0] if shares else ""
        status = shares[0].about["status"] if shares else ""
        why = f" The share on {server} did not answer ({status}, {meaning(status)})." if server else ""
        also = f" {both(victims)} ran in the same process and went down with it." if victims else ""
        late = _LATE.get(found[0].about["call"], "did not answer a call")
        yield Cause(
            "deadlock",
            f"{culprit} {late}, so the process that hosts it was ended.{also}{why}",
            f"{f'Bring {server} back' if server else f'Find out why {culprit} hung'}. Let {culprit} run in a monitor "
            "of its own (SeparateMonitor = 1).",
            Sure.CERTAIN if server else Sure.LIKELY,
            (*found, *restarted, *shares),
            groups=victims,
        )


_LATE: Final = {
    "ONLINERESOURCE": "did not finish starting in time",
    "OFFLINERESOURCE": "did not finish stopping in time",
    "ISALIVE": "did not answer a health check",
    "LOOKSALIVE": "did not answer a health check",
}


def monitor_ended(case: Case) -> Iterator[Cause]:
    """The process that hosts resources ended, and not because a call did not return."""
    hung = case.of(Kind.DEADLOCK)
    found = tuple(event for event in case.of(Kind.MONITOR_ENDED) if not near(event, hung, AT_ONCE))
    if found:
        yield Cause(
            "monitor-ended",
            f"The process that hosts resources on {case.here} ended by itself, and took them down with it.",
            "Look for a crash of rhs.exe in the Application log, and for the resource type that was loaded last.",
            Sure.CERTAIN,
            found,
        )


NOTHING_STOPS: Final = "Nothing stops for that, until one more vote is missing"


def witness_lost(case: Case) -> Iterator[Cause]:
    """A witness that is a share, or in the cloud, does not answer: nothing stops until a vote is missing (FSWH)."""
    found = case.of(Kind.SHARE_FAILED)
    if found:
        share = found[0].about["share"] or "the witness"
        is_refused = {event.about["status"] for event in found} == {"5"}
        what = f"{share} refused {case.here} (5, access denied)" if is_refused else f"{case.here} did not reach {share}"
        missed = [event for event in case.of(Kind.QUORUM_LOST) if event.line.at > found[0].line.at]
        then = "One more vote was missing then, and quorum was lost" if missed else NOTHING_STOPS
        yield Cause(
            "witness-lost",
            f"{what}. {then}.",
            "Give the cluster's computer account full control of the folder and of its share."
            if is_refused
            else f"Bring {share} back before any node is stopped, and see whether all nodes reach it.",
            Sure.CERTAIN,
            found,
        )


def storage_lost(case: Case) -> Iterator[Cause]:
    """The storage does not answer this node."""
    found = case.of(Kind.PATH_LOST)
    if found:
        yield Cause(
            "storage-lost",
            f"{case.here} lost the storage on {both('path ' + event.about['path'] for event in found)}.",
            f"Look at the storage, its switch and the cables of {case.here}.",
            Sure.CERTAIN,
            found,
            ask="the other nodes' logs: did they lose it, too?",
        )


NETWORK: Final = ("BAD_NETWORK_PATH", "CONNECTION_DISCONNECTED", "c00000be", "c000020c")


GONE: Final = ("c000000e", "c000009d", "c0000013", "NO_SUCH_DEVICE", "DEVICE_NOT_CONNECTED")
"""A volume that pauses with one of these has lost its storage (5120)."""


SNAPSHOT: Final = ("c0130021", "NO_SNAPSHOTS", "AUTO_PAUSE")
"""A pause while a backup looks at the volume."""


def volume_lost(case: Case) -> Iterator[Cause]:
    """A shared volume that paused, for want of the way to its owner (SMB) or of storage. Alone, a pause is harmless."""
    for volume, found in _by("volume", case.of(Kind.CSV_PAUSED, Kind.CSV_LOST)).items():
        lost = [event for event in found if event.kind is Kind.CSV_LOST]
        status = found[0].about["status"] or "no reason is given"
        if any(word in event.about["status"] for event in found for word in NETWORK):
            gone = f", and gave it up at {lost[0].line.at:%H:%M}: machines there lost their disk" if lost else ""
            yield Cause(
                "volume-lost",
                f"{case.here} reaches {volume} over the network. It lost the way to the node that owns it"
                f"{gone or ', and went on'}.",
                "On every network that the cluster may use, enable 'Client for Microsoft Networks' and 'File and "
                f"Printer Sharing'. Until then, move the machines to the node that owns {volume}.",
                Sure.LIKELY,
                tuple(found),
                ask=f"the log of {volume}'s owner",
            )
        elif any(word in event.about["status"] for event in found for word in GONE):
            text = f"{case.here} lost the storage of {volume} ({status})."
            advice = f"Look at the storage, its switch and the cables of {case.here}."
            ask = "the other nodes' logs: did they lose it, too?"
            yield Cause("storage-lost", text, advice, Sure.LIKELY, tuple(found), ask=ask)
        elif lost:
            text = f"{case.here} gave up {volume} ({status}): machines there lost their disk."
            advice = f"Look at the storage of {case.here}, and at what its owner says of {volume}."
            yield Cause("volume-lost", text, advice, Sure.LIKELY, tuple(found), ask=f"the log of {volume}'s owner")
        elif not any(word in event.about["status"] for event in found for word in SNAPSHOT):
            text = f"{volume} paused on {case.here} ({status}): what was written and read there did not get through."
            advice = f"Look at the storage, and at the network between {case.here} and the node that owns {volume}."
            yield Cause("volume-stalled", text, advice, Sure.LIKELY, tuple(found), ask=f"the log of {volume}'s owner")
        else:
            text = f"{volume} paused on {case.here} ({status}). Alone and rare, that harms nobody."
            advice = "If it comes back, compare its times with those of backups and of the storage's own log."
            yield Cause("volume-paused", text, advice, Sure.POSSIBLE, tuple(found))


def _said(event: Event, name: str) -> str:
    """What a resource said just before, in the same process; "" where the last word was another's."""
    who, _, text = event.line.before.partition(">: ")
    return text.rstrip(".") if who.endswith(f"<{name}") else ""


def start_failed(case: Case) -> Iterator[Cause]:
    """A resource does not start here; what it said just before is the reason. The group goes back (AGP)."""
    for name, found in _by("resource", case.of(Kind.START_FAILED)).items():
        reason, moved = _said(found[0], name), just_before(case, found[0], Kind.MOVE_ASKED, Kind.GROUP_MOVED)
        then = "The node that it came from was not ill." if moved else "Then bring it online again."
        yield Cause(
            "start-failed",
            f"{name} did not start on {case.here}{f': {reason}' if reason else ', and the log does not say why'}.",
            f"Look at what {name} needs on {case.here}, and at its own log of {clock(case, found[0])}. {then}",
            Sure.LIKELY,
            (*moved, *found),
        )


def resource_failed(case: Case) -> Iterator[Cause]:
    """A resource failed by itself; what it said just before, in the same process, is the reason (AGF)."""
    for name, found in _by("resource", case.of(Kind.RESOURCE_FAILED)).items():
        reason = found[0].about["reason"] or _said(found[0], name)
        yield Cause(
            "resource-failed",
            f"{name} failed on {case.here}{f': {reason}' if reason else ', and the log does not say why'}.",
            f"Look at what {name} itself wrote at {clock(case, found[0])}. The cluster only found out.",
            Sure.CERTAIN if reason else Sure.LIKELY,
            tuple(found),
            groups=tuple(filter(None, (found[0].about["group"],))),
        )


def stayed_down(case: Case) -> Iterator[Cause]:
    """Yield a cause for each group that the cluster could not, or was not allowed to, bring online."""
    for group, found in _by("group", case.of(Kind.GROUP_DOWN)).items():
        reason = re.sub(r"\bnode (\d+)\b", lambda number: case.node(int(number[1])), found[-1].about["reason"])
        back = [e for e in case.of(Kind.ONLINE) if e.about["resource"] == group and e.line.at > found[-1].line.at]
        until = f" until {back[0].line.at:%H:%M:%S}" if back else ""
        yield Cause(
            STAYED_DOWN,
            f"{group} stayed down{until}: {reason}.",
            "Free memory on a node, or start another node. Keep as much memory free as the largest node uses."
            if "memory" in reason
            else f"Check whether {group} is online now. If it is not, remove the obstacle and bring it online.",
            Sure.CERTAIN,
            tuple(found),
            groups=(group,),
        )


def moved_on_request(case: Case) -> Iterator[Cause]:
    """Somebody asked for it: no failure (AGP)."""
    by_hand = [event for event in case.of(Kind.GROUP_MOVED) if event.about["type"] == "Manual"]
    found = sorted((*case.of(Kind.MOVE_ASKED, Kind.PAUSED), *by_hand), key=lambda event: event.line.at)
    if found:
        groups = tuple(dict.fromkeys(event.about["group"] for event in found if event.about["group"]))
        yield Cause(
            "moved-on-request",
            f"A person or a program asked for {both(groups) or 'what ran there'} to move: that is no failure.",
            "Ask who, or what: patches, backups and balancing do it, too.",
            Sure.CERTAIN,
            tuple(found),
            groups=groups,
        )
