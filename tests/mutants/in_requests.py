"""Mutants of the path that decides each request once, against the database in which its commands will be applied."""

from node.core.requests.requests import Requests
from tests.mutants.patching import Patch, breaks

_LOOK_UP = "expected.requests.records.get(request.id)"


@breaks("a request is decided against the database with all uncommitted entries")
def request_is_decided_on_committed_database(patch: Patch) -> None:
    """The handlers see only the committed entries, so two requests at once can both pass a check."""
    patch.edit(Requests, "_decide", "self._view(now, expected,", "self._view(now, self._database(),")


@breaks("a request takes effect exactly once")
def duplicate_is_executed_again(patch: Patch) -> None:
    """The leader recognizes a request only while it is pending, and ignores the records."""
    patch.edit(Requests, "_decide", _LOOK_UP, "None")


@breaks("a request takes effect exactly once, also across a change of leader")
def retry_is_executed_by_next_leader(patch: Patch) -> None:
    """A leader ignores the records of earlier leaders."""
    own = f"(known if (known := {_LOOK_UP}) and log.term_at(known.index) in (None, self._state.term) else None)"
    patch.edit(Requests, "_decide", _LOOK_UP, own)


@breaks("a request's record and its commands are committed together")
def record_is_in_its_own_entry(patch: Patch) -> None:
    """The record follows the commands in a second entry, which a new leader may lack."""
    patch.edit(
        Requests, "_propose", "(Batch((*decision.commands, pending.record)),)", "(*decision.commands, pending.record)"
    )


@breaks("a refused request never takes effect")
def refusal_is_not_recorded(patch: Patch) -> None:
    """The leader only replies to a request that it refuses, so a duplicate is decided again."""
    refuse = "if isinstance(result, Outcome) and not result.ok and pending.record is None:"
    reply = f"{refuse}\n        return self._finish(pending, result)\n    pending.record = RecordRequest("
    patch.edit(Requests, "_propose", "pending.record = RecordRequest(", reply)


REQUESTS = (
    request_is_decided_on_committed_database, duplicate_is_executed_again, retry_is_executed_by_next_leader,
    record_is_in_its_own_entry, refusal_is_not_recorded,
)  # fmt: skip
