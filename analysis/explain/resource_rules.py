"""Rules for causes that originate in a resource, its host process (RHS), its disk or the storage.

Each rule detects one cause and is independent of the others. A rule receives one burst of events, not the whole log.
Sources: docs/how-to/explain.md.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from .cause import (
    SIMULTANEOUS,
    STAYED_DOWN,
    Cause,
    Confidence,
    describe_status,
    format_time,
    holder,
    join_names,
    just_before,
    near,
)
from .logs import signatures
from .logs.case import Case
from .logs.events import Event, Kind


def _group_by(field: str, found: Iterable[Event]) -> dict[str, list[Event]]:
    """Group events by the value of `field`."""
    named = dict[str, list[Event]]()
    for event in found:
        named.setdefault(event.about[field] or event.about["group"] or "a resource", []).append(event)
    return named


def disk_held(case: Case) -> Iterator[Cause]:
    """Detect a disk that could not be reserved. Status 170 means that another initiator holds the reservation."""
    unreached = {node for event in case.of(Kind.CANNOT_JOIN) for node in event.numbers("nodes")}
    unreached |= {int(event.about["id"]) for event in case.of(Kind.JOIN_FAILED) if event.about["id"]}
    for disk, found in _group_by("resource", case.of(Kind.DISK_HELD)).items():
        if any(
            taken.about["resource"] == disk and taken.line.at > found[-1].line.at for taken in case.of(Kind.DISK_TAKEN)
        ):
            continue
        status, owner = found[0].about["status"], holder(found[0])
        if owner in unreached:  # that node probably runs the cluster and is the legitimate owner
            continue
        key_owner = f" The reservation key belongs to {case.node(owner)}." if owner else ""
        failed = case.of(Kind.NO_QUORUM, Kind.START_TIMED_OUT)
        then = " Without that vote the cluster could not form, and the cluster service stopped." if failed else ""
        yield Cause(
            "disk-held",
            f"{case.here} could not reserve {disk} ({status}, {describe_status(status)}).{key_owner}{then}",
            (
                f"On the storage, check who holds the reservation on {disk}, and whether "
                f"{case.node(owner) if owner else 'another host'} is still attached to it. Under a hypervisor, "
                "mark raw-mapped disks as perennially reserved. Clear a reservation only when its holder is "
                "powered off."
            )
            if status == "170"
            else (
                f"Check the path from {case.here} to {disk}, and whether the storage supports persistent "
                "reservations (run Test-Cluster). This error does not mean that another host holds the disk."
            ),
            Confidence.CERTAIN if status == "170" else Confidence.LIKELY,
            (*found, *case.of(Kind.NO_QUORUM, Kind.VOTES_MISSING)),
        )


def known_signature(case: Case) -> Iterator[Cause]:
    """Yield a cause for each line that matches a row of `signatures`."""
    for phrase in dict.fromkeys(event.signature for event in case.of(Kind.SIGNATURE)):
        signature = signatures.BY_PHRASE[phrase]
        same = (event for event in case.of(Kind.SIGNATURE) if event.signature == phrase)
        for found in _group_by("resource", same).values():
            about = found[0].about | {"here": case.here}
            text, advice = signature.text.format_map(about), signature.advice.format_map(about)
            yield Cause(signature.name, text, advice, Confidence.CERTAIN, tuple(found))


def deadlock(case: Case) -> Iterator[Cause]:
    """Detect a resource call that timed out. RHS is then terminated, along with the other resources it hosts."""
    for culprit, found in _group_by("resource", case.of(Kind.DEADLOCK)).items():
        restarted = near(found[0], case.of(Kind.VICTIM))
        victims = tuple(sorted({event.about["resource"] for event in restarted} - {culprit}))
        shares = near(found[0], case.of(Kind.SHARE_FAILED))
        server = shares[0].about["share"].lstrip("\\").partition("\\")[0] if shares else ""
        status = shares[0].about["status"] if shares else ""
        why = f" The share on {server} did not respond ({status}, {describe_status(status)})." if server else ""
        also = f" {join_names(victims)} ran in the same process and went down with it." if victims else ""
        late = _TIMEOUT_TEXTS.get(found[0].about["call"], "did not respond to a call")
        yield Cause(
            "deadlock",
            f"{culprit} {late}, so its host process (RHS) was terminated.{also}{why}",
            (
                f"{f'Bring {server} back online' if server else f'Find out why {culprit} hung'}. Run {culprit} "
                "in a separate monitor (SeparateMonitor = 1)."
            ),
            Confidence.CERTAIN if server else Confidence.LIKELY,
            (*found, *restarted, *shares),
            groups=victims,
        )


_TIMEOUT_TEXTS: Final = {
    "ONLINERESOURCE": "did not finish starting in time",
    "OFFLINERESOURCE": "did not finish stopping in time",
    "ISALIVE": "did not respond to a health check",
    "LOOKSALIVE": "did not respond to a health check",
}


def monitor_ended(case: Case) -> Iterator[Cause]:
    """Detect an RHS exit that was not caused by a deadlock."""
    hung = case.of(Kind.DEADLOCK)
    found = tuple(event for event in case.of(Kind.MONITOR_ENDED) if not near(event, hung, SIMULTANEOUS))
    if found:
        yield Cause(
            "monitor-ended",
            f"The resource host process (RHS) on {case.here} exited unexpectedly and took its resources down.",
            "Check the Application log for a crash of rhs.exe, and check which resource type was loaded last.",
            Confidence.CERTAIN,
            found,
        )


NO_OUTAGE: Final = "This causes no outage unless another vote is lost"


def witness_lost(case: Case) -> Iterator[Cause]:
    """Detect an unreachable file share or cloud witness."""
    found = case.of(Kind.SHARE_FAILED)
    if found:
        share = found[0].about["share"] or "the witness"
        is_refused = {event.about["status"] for event in found} == {"5"}
        what = (
            f"{share} denied access to {case.here} (error 5)" if is_refused else f"{case.here} could not reach {share}"
        )
        missed = [event for event in case.of(Kind.QUORUM_LOST) if event.line.at > found[0].line.at]
        then = "Another vote was then lost, so the cluster lost quorum" if missed else NO_OUTAGE
        yield Cause(
            "witness-lost",
            f"{what}. {then}.",
            "Give the cluster's computer account full control of the folder and of its share."
            if is_refused
            else f"Restore {share} before stopping any node, and check that all nodes can reach it.",
            Confidence.CERTAIN,
            found,
        )


def storage_lost(case: Case) -> Iterator[Cause]:
    """Detect failed storage paths on this node."""
    found = case.of(Kind.PATH_LOST)
    if found:
        yield Cause(
            "storage-lost",
            f"{case.here} lost the storage on {join_names('path ' + event.about['path'] for event in found)}.",
            f"Check the storage, its switch and the cables of {case.here}.",
            Confidence.CERTAIN,
            found,
            ask="the other nodes' logs, to see whether they also lost the storage",
        )


NETWORK_STATUSES: Final = ("BAD_NETWORK_PATH", "CONNECTION_DISCONNECTED", "c00000be", "c000020c")


STORAGE_STATUSES: Final = ("c000000e", "c000009d", "c0000013", "NO_SUCH_DEVICE", "DEVICE_NOT_CONNECTED")
"""The statuses of event 5120 that mean that the volume lost its storage."""


SNAPSHOT_STATUSES: Final = ("c0130021", "NO_SNAPSHOTS", "AUTO_PAUSE")
"""Statuses of a pause caused by a backup snapshot."""


def volume_lost(case: Case) -> Iterator[Cause]:
    """Detect a paused or lost Cluster Shared Volume, and classify it by its status code."""
    for volume, found in _group_by("volume", case.of(Kind.CSV_PAUSED, Kind.CSV_LOST)).items():
        lost = [event for event in found if event.kind is Kind.CSV_LOST]
        status = found[0].about["status"] or "no reason given"
        if any(code in event.about["status"] for event in found for code in NETWORK_STATUSES):
            gone = f" and dropped the volume at {lost[0].line.at:%H:%M}, so its VMs lost their disks" if lost else ""
            yield Cause(
                "volume-lost",
                (
                    f"{case.here} accesses {volume} over the network. It lost the connection to the volume's "
                    f"owner{gone or ', then recovered'}."
                ),
                "On every network that the cluster may use, enable 'Client for Microsoft Networks' and 'File and "
                f"Printer Sharing'. Until then, move the VMs to the node that owns {volume}.",
                Confidence.LIKELY,
                tuple(found),
                ask=f"the log of {volume}'s owner",
            )
        elif any(code in event.about["status"] for event in found for code in STORAGE_STATUSES):
            text = f"{case.here} lost the storage of {volume} ({status})."
            advice = f"Check the storage, its switch and the cables of {case.here}."
            ask = "the other nodes' logs, to see whether they also lost the storage"
            yield Cause("storage-lost", text, advice, Confidence.LIKELY, tuple(found), ask=ask)
        elif lost:
            text = f"{case.here} lost access to {volume} ({status}), so its VMs lost their disks."
            advice = f"Check the storage of {case.here}, and the log of the node that owns {volume}."
            yield Cause(
                "volume-lost", text, advice, Confidence.LIKELY, tuple(found), ask=f"the log of {volume}'s owner"
            )
        elif not any(code in event.about["status"] for event in found for code in SNAPSHOT_STATUSES):
            text = f"{volume} paused on {case.here} ({status}): reads and writes were blocked."
            advice = f"Check the storage, and the network between {case.here} and the node that owns {volume}."
            yield Cause(
                "volume-stalled", text, advice, Confidence.LIKELY, tuple(found), ask=f"the log of {volume}'s owner"
            )
        else:
            text = f"{volume} paused on {case.here} ({status}). An occasional pause is harmless."
            advice = "If it recurs, compare the times with the backup schedule and the storage's log."
            yield Cause("volume-paused", text, advice, Confidence.POSSIBLE, tuple(found))


def _preceding_message(event: Event, name: str) -> str:
    """Return the preceding message from the same process if resource `name` logged it, otherwise ""."""
    source, _, text = event.line.before.partition(">: ")
    return text.rstrip(".") if source.endswith(f"<{name}") else ""


def start_failed(case: Case) -> Iterator[Cause]:
    """Detect a resource that failed to come online. The resource's previous log message is taken as the reason."""
    for name, found in _group_by("resource", case.of(Kind.START_FAILED)).items():
        reason, moved = (
            _preceding_message(found[0], name),
            just_before(case, found[0], Kind.MOVE_REQUESTED, Kind.GROUP_MOVED),
        )
        then = "The previous owner was not at fault." if moved else "Then bring it online again."
        yield Cause(
            "start-failed",
            f"{name} did not start on {case.here}{f': {reason}' if reason else ', and the log does not say why'}.",
            f"Check the prerequisites of {name} on {case.here}, and check its log at {format_time(case, found[0])}. "
            f"{then}",
            Confidence.LIKELY,
            (*moved, *found),
        )


def resource_failed(case: Case) -> Iterator[Cause]:
    """Detect a resource failure. The resource's previous log message is taken as the reason."""
    for name, found in _group_by("resource", case.of(Kind.RESOURCE_FAILED)).items():
        reason = found[0].about["reason"] or _preceding_message(found[0], name)
        yield Cause(
            "resource-failed",
            f"{name} failed on {case.here}{f': {reason}' if reason else ', and the log does not say why'}.",
            f"Check the log of {name} at {format_time(case, found[0])}. The cluster only detected the failure.",
            Confidence.CERTAIN if reason else Confidence.LIKELY,
            tuple(found),
            groups=tuple(filter(None, (found[0].about["group"],))),
        )


def stayed_down(case: Case) -> Iterator[Cause]:
    """Yield a cause for each group that the cluster could not, or was not allowed to, bring online."""
    for group, found in _group_by("group", case.of(Kind.GROUP_DOWN)).items():
        reason = re.sub(r"\bnode (\d+)\b", lambda number: case.node(int(number[1])), found[-1].about["reason"])
        back = [e for e in case.of(Kind.ONLINE) if e.about["resource"] == group and e.line.at > found[-1].line.at]
        until = f" until {back[0].line.at:%H:%M:%S}" if back else ""
        yield Cause(
            STAYED_DOWN,
            f"{group} stayed down{until}: {reason}.",
            "Free memory on a node, or start another node. Keep as much memory free as the largest node uses."
            if "memory" in reason
            else f"Check whether {group} is online now. If it is not, remove the obstacle and bring it online.",
            Confidence.CERTAIN,
            tuple(found),
            groups=(group,),
        )


def moved_on_request(case: Case) -> Iterator[Cause]:
    """Detect a requested move or drain, which is not a failure."""
    by_hand = [event for event in case.of(Kind.GROUP_MOVED) if event.about["type"] == "Manual"]
    found = sorted((*case.of(Kind.MOVE_REQUESTED, Kind.PAUSED), *by_hand), key=lambda event: event.line.at)
    if found:
        groups = tuple(dict.fromkeys(event.about["group"] for event in found if event.about["group"]))
        yield Cause(
            "moved-on-request",
            f"A user or program requested a move of {join_names(groups) or 'the roles on a node'}. This is not a "
            "failure.",
            "Find out who requested the move. Patching, backup and load-balancing tools also move roles.",
            Confidence.CERTAIN,
            tuple(found),
            groups=groups,
        )
