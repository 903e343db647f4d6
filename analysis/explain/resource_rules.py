"""Rules for causes that originate in a resource, its host process (RHS), its disk or the storage.

Each rule detects one cause and is independent of the others. Sources: docs/how-to/explain.md.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from model.formats.wording import join_names
from model.history.fact_codes import FactCode

from .cause import STAYED_DOWN, WARNINGS, Basis, Cause, format_time, holder
from .effects import is_snapshot_pause
from .logs import codes, signatures
from .logs.case import Case
from .logs.catalogue import UNNAMED
from .logs.events import Kind, LogEvent, Statement
from .windows import RECOVERY_WINDOW, SIMULTANEOUS, around, between, by_time, just_after, just_before, near, runs


def _runs_by(field: str, found: Iterable[LogEvent]) -> Iterator[tuple[str, tuple[LogEvent, ...]]]:
    """Yield each run of events that have the same value in `field`, with that value."""
    named = defaultdict[str, list[LogEvent]](list)
    for event in found:
        named[event.about[field] or event.about["group"] or "a resource"].append(event)
    return ((name, run) for name, events in named.items() for run in runs(events))


def _later(case: Case, kind: Kind, resource: str, event: LogEvent) -> LogEvent | None:
    """Return the first event of a kind about `resource` soon after `event`."""
    following = just_after(event, case.of(kind), RECOVERY_WINDOW)
    return next(
        (
            observation
            for observation in following
            if observation.about["resource"] == resource and observation.at > event.at
        ),
        None,
    )


def disk_held(case: Case) -> Iterator[Cause]:
    """Detect a disk that could not be reserved. Status 170 means that another initiator holds the reservation."""
    for disk, found in _runs_by("resource", case.of(Kind.DISK_HELD)):
        if _later(case, Kind.DISK_TAKEN, disk, found[-1]):
            continue
        unreached = {node for event in around(found, case.of(Kind.CANNOT_JOIN)) for node in event.numbers("nodes")}
        unreached |= {node for event in around(found, case.of(Kind.JOIN_FAILED)) for node in event.numbers("id")}
        status, owner = found[0].about["status"], holder(found[0])
        if owner in unreached:  # that node probably runs the cluster and is the legitimate owner
            continue
        key_owner = f" The reservation key belongs to {case.node(owner)}." if owner else ""
        held = " The disk is reserved by another host." if status == "170" else ""
        failed = around(found, case.of(Kind.NO_QUORUM, Kind.START_TIMED_OUT))
        then = " Without that vote the cluster could not form, and the cluster service stopped." if failed else ""
        yield Cause(
            "disk-held",
            f"{case.here} could not reserve {disk} ({codes.describe(status)}).{held}{key_owner}{then}",
            (
                f"On the storage, check who holds the reservation on {disk}, and whether "
                f"{case.node(owner) if owner else 'another host'} is still attached to it. Clear a reservation "
                "only when its holder is powered off."
            )
            if status == "170"
            else (
                f"Check the path from {case.here} to {disk}, and whether the storage supports persistent "
                "reservations (run Test-Cluster). This error does not mean that another host holds the disk."
            ),
            Basis.INFERRED,
            (*found, *around(found, case.of(Kind.NO_QUORUM, Kind.VOTES_MISSING))),
        )


def known_signature(case: Case) -> Iterator[Cause]:
    """Yield the causes that single lines identify, one for each cause, object and run of events."""
    same = defaultdict[str, defaultdict[str, list[LogEvent]]](lambda: defaultdict(list))
    for event in case.of(Kind.SIGNATURE):
        if event.statement is not None:
            name, resource = event.statement.name, event.about["resource"].removeprefix("Virtual Machine ")
            subject = event.description if name in WARNINGS else "" if resource == UNNAMED["resource"] else resource
            same[name][subject].append(event)
    for by_subject in same.values():
        _assign_unnamed(by_subject)
        yield from (stated_by(case, run) for events in by_subject.values() for run in runs(events))


def _assign_unnamed(by_subject: dict[str, list[LogEvent]]) -> None:
    """Give the events that name nothing to the only object that failed at that moment. They often have the reason."""
    if "" not in by_subject or len(by_subject) == 1:
        return
    unnamed, by_subject[""] = by_subject[""], []
    named = sorted((event for events in by_subject.values() for event in events), key=by_time)
    subject_of = {id(event): subject for subject, events in by_subject.items() for event in events}
    for run in runs(unnamed, SIMULTANEOUS):
        others = between(named, run[0].at - SIMULTANEOUS, run[-1].at + SIMULTANEOUS)
        subjects = {subject_of[id(event)] for event in others}
        by_subject[subjects.pop() if len(subjects) == 1 else ""] += run
    for events in by_subject.values():
        events.sort(key=lambda event: event.line.order)


def stated_by(case: Case, found: Sequence[LogEvent]) -> Cause:
    """Return the cause that the most detailed of some events about one failure identifies."""
    statement, event = max(
        ((observation.statement, observation) for observation in found if observation.statement),
        key=lambda pair: _detail(*pair),
    )
    about = event.about | {"here": case.here}
    text, advice = statement.text.format_map(about), statement.advice.format_map(about)
    text = text if statement.text.startswith("{") else text[0].upper() + text[1:]
    doubtful = Basis.INFERRED if statement.name in signatures.INTERPRETED else Basis.REPORTED
    return Cause(statement.name, text, advice, Basis.STATED if statement.is_stated else doubtful, tuple(found))


def _detail(statement: Statement, event: LogEvent) -> tuple[bool, bool, bool]:
    """Rank events about one failure by how much they say."""
    is_named = event.about["resource"] not in ("", UNNAMED["resource"])
    return statement.is_stated, bool(event.about["status"]), is_named


def _status(found: Iterable[LogEvent]) -> str:
    """Return the first error code in the events, or ""."""
    return next((event.about["status"] for event in found if event.about["status"]), "")


def _decoded(status: str) -> str:
    """Return " (code, meaning)", or "" if there is no code."""
    return f" ({codes.describe(status)})" if status else ""


def deadlock(case: Case) -> Iterator[Cause]:
    """Detect a resource call that timed out. RHS is then terminated, along with the other resources it hosts."""
    for culprit, found in _runs_by("resource", case.of(Kind.DEADLOCK)):
        restarted = near(found[0], case.of(Kind.VICTIM))
        victims = tuple(sorted({event.about["resource"] for event in restarted} - {culprit}))
        shares = near(found[0], case.of(Kind.SHARE_FAILED))
        server = shares[0].about["share"].lstrip("\\").partition("\\")[0] if shares else ""
        why = f" The share on {server} could not be used{_decoded(_status(shares))}." if server else ""
        also = f" {join_names(victims)} ran in the same process and went down with it." if victims else ""
        late = _TIMEOUT_TEXTS.get(found[0].about["call"], "did not respond to a call")
        yield Cause(
            "deadlock",
            f"{culprit} {late}, so its host process (RHS) was terminated.{also}{why}",
            (
                f"{f'Check {server}' if server else f'Find out why {culprit} hung'}. Run {culprit} "
                "in a separate monitor (SeparateMonitor = 1)."
            ),
            Basis.STATED,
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
    for found in runs(event for event in case.of(Kind.MONITOR_ENDED) if not near(event, hung, SIMULTANEOUS)):
        yield Cause(
            "monitor-ended",
            f"The resource host process (RHS) on {case.here} was terminated or crashed. The log does not show why.",
            "Check the Application log for a crash of rhs.exe, and check which resource type was loaded last.",
            Basis.STATED,
            found,
        )


NO_OUTAGE: Final = "This causes no outage unless another vote is lost"


def witness_lost(case: Case) -> Iterator[Cause]:
    """Detect an unreachable file share or cloud witness."""
    for found in runs(case.of(Kind.SHARE_FAILED)):
        share = found[0].about["share"] or "the witness"
        is_refused = {event.about["status"] for event in found} - {""} == {"5"}
        status = _status(found)
        what = f"{share} denied access to {case.here}" if is_refused else f"{case.here} could not use {share}"
        missed = between(case.of(Kind.QUORUM_LOST), found[0].at, found[-1].at + RECOVERY_WINDOW)
        then = f"Later {case.here} lost quorum" if missed else NO_OUTAGE
        yield Cause(
            "witness-lost",
            f"{what}{_decoded(status)}. {then}.",
            "Give the cluster's computer account full control of the folder and of its share."
            if is_refused
            else f"{codes.advice(status)} Restore access to {share} before stopping any node.".lstrip(),
            Basis.STATED,
            found,
        )


def storage_lost(case: Case) -> Iterator[Cause]:
    """Detect failed storage paths on this node."""
    for found in runs(case.of(Kind.PATH_LOST)):
        yield Cause(
            "storage-lost",
            f"{case.here} lost the storage on {join_names('path ' + event.about['path'] for event in found)}.",
            f"Check the storage, its switch and the cables of {case.here}.",
            Basis.STATED,
            found,
            ask="the other nodes' logs, to see whether they also lost the storage",
        )


NETWORK_STATUSES: Final = frozenset({0xC00000BE, 0xC000020C})
"""The statuses of event 5120 that mean that the node lost its connection to the volume's owner."""
STORAGE_STATUSES: Final = frozenset({0xC000000E, 0xC000009D, 0xC0000013})
"""The statuses of event 5120 that mean that the volume lost its storage."""


def volume_lost(case: Case) -> Iterator[Cause]:
    """Detect a paused or lost Cluster Shared Volume, and classify it by its status code."""
    for volume, run in _runs_by("volume", case.of(Kind.CSV_PAUSED, Kind.CSV_LOST)):
        faults = tuple(event for event in run if not is_snapshot_pause(event))
        found = faults or run
        lost = [event for event in found if event.kind is Kind.CSV_LOST]
        status = codes.describe(_status(found)) or "no reason given"
        numbers = {codes.number(status) for status in {event.about["status"] for event in found}}
        specific = codes.advice(_status(found))
        if numbers & NETWORK_STATUSES:
            gone = " and gave up the volume" if lost else ""
            yield Cause(
                "volume-lost",
                (
                    f"{case.here} accesses {volume} over the network. It lost the connection to the volume's "
                    f"owner ({status}){gone}."
                ),
                f"Check whether the owner of {volume} was running, and the network to it.",
                Basis.INFERRED,
                found,
                ask=f"the log of {volume}'s owner",
            )
        elif numbers & STORAGE_STATUSES:
            text = f"{case.here} lost the storage of {volume} ({status})."
            advice = f"Check the storage, its switch and the cables of {case.here}."
            ask = "the other nodes' logs, to see whether they also lost the storage"
            yield Cause("storage-lost", text, advice, Basis.INFERRED, found, ask=ask)
        elif lost:
            text = f"{case.here} lost access to {volume} ({status})."
            advice = specific or f"Check the storage of {case.here}, and the log of the node that owns {volume}."
            yield Cause("volume-lost", text, advice, Basis.REPORTED, found, ask=f"the log of {volume}'s owner")
        elif faults:
            text = f"{volume} paused on {case.here} ({status}): reads and writes were blocked."
            advice = specific or f"Check the storage, and the network from {case.here} to the owner of {volume}."
            yield Cause("volume-stalled", text, advice, Basis.REPORTED, found, ask=f"the log of {volume}'s owner")
        else:
            text = f"{volume} paused on {case.here} ({status}). An occasional pause is harmless."
            advice = "If it recurs, compare the times with the backup schedule and the storage's log."
            yield Cause("volume-paused", text, advice, Basis.SUSPECTED, found)


def _preceding_message(event: LogEvent, name: str) -> str:
    """Return the preceding message from the same process if resource `name` logged it, otherwise ""."""
    source, _, text = event.line.before.partition(">: ")
    return text.rstrip(".") if source.endswith(f"<{name}") else ""


_NO_REASON: Final = ". No line that was understood says why"


def _why(name: str, found: Sequence[LogEvent]) -> tuple[str, str]:
    """Return the end of a sentence about a resource's failure, or "", and the advice that its error code implies."""
    reason = next((event.about["reason"] for event in found if event.about["reason"]), "")
    message = next(filter(None, (_preceding_message(event, name) for event in found)), "")
    status = _status(found) or codes.most_specific(message)
    text = f": {reason}" if reason else f' after logging "{message}"' if message else ""
    return f"{text}{_decoded(status)}", codes.advice(status)


def start_failed(case: Case) -> Iterator[Cause]:
    """Detect a resource that failed to come online."""
    for name, found in _runs_by("resource", case.of(Kind.START_FAILED)):
        failures = (
            observation
            for observation in near(found[0], case.of(Kind.RESOURCE_FAILED))
            if observation.about["resource"] == name
        )
        why, advice = _why(name, (*found, *failures))
        yield Cause(
            "start-failed",
            f"{name} did not start on {case.here}{why or _NO_REASON}.",
            advice or f"Check what {name} needs on {case.here}, and its log at {format_time(case, found[0].line)}.",
            Basis.STATED,
            (*just_before(found[0], case.of(Kind.MOVE_REQUESTED, Kind.GROUP_MOVED)), *found),
            is_bare_failure=not why,
        )


def resource_failed(case: Case) -> Iterator[Cause]:
    """Detect a resource failure, other than that of a witness whose share is known to have failed."""
    for name, found in _runs_by("resource", case.of(Kind.RESOURCE_FAILED)):
        if any(event.about["resource"] == name for event in near(found[0], case.of(Kind.SHARE_FAILED))):
            continue
        why, advice = _why(name, near(found[0], found))
        group = found[0].about["group"]
        role = f" of the role {group}" if group and group not in name else ""
        yield Cause(
            "resource-failed",
            f"{name}{role} failed on {case.here}{why or _NO_REASON}.",
            advice or f"Check the log of {name} at {format_time(case, found[0].line)}.",
            Basis.STATED,
            found,
            groups=(group,) if group else (),
            is_bare_failure=not why,
        )


def stayed_down(case: Case) -> Iterator[Cause]:
    """Yield a cause for each group that the cluster could not, or was not allowed to, bring online."""
    for group, found in _runs_by("group", case.of(Kind.GROUP_DOWN)):
        reason = found[-1].about["reason"] or "it exceeded its failover threshold"
        reason = re.sub(r"\bnode (\d+)\b", lambda number: case.node(int(number[1])), reason)
        back = _later(case, Kind.ONLINE, group, found[-1])
        until = f" until {back.at:%H:%M:%S}" if back else ""
        yield Cause(
            STAYED_DOWN,
            f"{group} stayed down{until}: {reason}.",
            "Free memory on a node, or start another node. Keep as much memory free as the largest node uses."
            if found[-1].about["fact_code"] == FactCode.NO_MEMORY
            else f"Check whether {group} is online now. If it is not, fix the cause and bring it online.",
            Basis.STATED,
            found,
            groups=(group,),
        )


def moved_on_request(case: Case) -> Iterator[Cause]:
    """Detect a requested move or drain, which is not a failure."""
    by_hand = [event for event in case.of(Kind.GROUP_MOVED) if event.about["type"] == "Manual"]
    for found in runs(sorted((*case.of(Kind.MOVE_REQUESTED, Kind.PAUSED), *by_hand), key=by_time)):
        groups = tuple(dict.fromkeys(event.about["group"] for event in found if event.about["group"]))
        yield Cause(
            "moved-on-request",
            f"A user or program requested a move of {join_names(groups) or 'the roles on a node'}.",
            "Find out who requested the move. Patching, backup and load-balancing tools also move roles.",
            Basis.STATED,
            found,
            groups=groups,
        )


def _describe_move(move: LogEvent) -> str:
    """Return the group of a move, with its nodes if the event log has them."""
    ends = [f"{end} {move.about[end]}" for end in ("from", "to") if move.description and move.about[end]]
    return " ".join([move.about["group"], *ends])


def load_balanced(case: Case) -> Iterator[Cause]:
    """Detect moves by the cluster's load balancer, which are not failures."""
    for event, *repeats in runs(case.of(Kind.BALANCING)):
        moves = just_after(event, case.of(Kind.GROUP_MOVED))
        moves = [*{move.about["group"]: move for move in reversed(moves)}.values()][::-1]
        what = join_names(map(_describe_move, moves))
        yield Cause(
            "load-balanced",
            f"The cluster's load balancer found {case.here} too busy or too full{f', and moved {what}' * bool(what)}.",
            "Reduce the load on that host. To turn balancing off, set the cluster's AutoBalancerMode to 0.",
            Basis.INFERRED,
            (event, *moves),
            groups=tuple(dict.fromkeys(move.about["group"] for move in moves)),
            covers=tuple(repeats),
        )
