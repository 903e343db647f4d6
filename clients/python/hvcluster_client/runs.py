"""Follows a watch or a chaos run from its start to its verdict."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from typing import Final

from .calls import AsyncCalls, Calls
from .errors import LabError, RunFailedError, RunInconclusiveError
from .models import VerdictReport

POLL_INTERVAL_S: Final = 0.1
__tracebackhide__ = True  # pytest shows the user's line and the report


@dataclass(slots=True)
class LabRun:
    """A run of `Lab.watch` or `Lab.chaos`.

    Attributes:
        id: The argument of `Lab.run_history` and `Lab.run_scenario`.
    """

    id: str
    _verdict: VerdictReport | None = field(default=None, repr=False)

    @property
    def verdict(self) -> VerdictReport:
        """The verdict, whatever its outcome. Raises LabError inside the `with` block, or if that block raised."""
        if self._verdict is None:
            raise LabError(f"run {self.id} has no verdict", "read it after the `with` block has run to its end")
        return self._verdict

    def conclude(self, verdict: VerdictReport) -> None:
        """Keep the verdict. Raises VerdictError unless the whole run has passed."""
        self._verdict = verdict
        if verdict.outcome == "failed":
            raise RunFailedError(verdict.report, self.id, verdict)
        if not verdict.ok:
            raise RunInconclusiveError(verdict.report, self.id, verdict)
        if verdict.interrupted:
            detail = f"another caller stopped the run early. Until then:\n{verdict.report}"
            raise RunInconclusiveError(detail, self.id, verdict)


@contextlib.contextmanager
def following(lab: Calls, run_id: str) -> Iterator[LabRun]:
    """Enter once a run has begun, and wait for its verdict after the block. Any exception cancels the run."""
    run = LabRun(run_id)
    try:
        while lab.run_status(run_id).state == "starting":
            time.sleep(POLL_INTERVAL_S)
        yield run
        while (verdict := lab.run_status(run_id).verdict) is None:
            time.sleep(POLL_INTERVAL_S)
    except BaseException as error:
        with _noting_errors(error, run_id):
            lab.cancel_run(run_id)
        raise
    run.conclude(verdict)


@contextlib.asynccontextmanager
async def following_async(lab: AsyncCalls, run_id: str) -> AsyncIterator[LabRun]:
    """See `following`."""
    run = LabRun(run_id)
    try:
        while (await lab.run_status(run_id)).state == "starting":  # noqa: ASYNC110 - the server has the state
            await asyncio.sleep(POLL_INTERVAL_S)
        yield run
        while (verdict := (await lab.run_status(run_id)).verdict) is None:  # noqa: ASYNC110
            await asyncio.sleep(POLL_INTERVAL_S)
    except BaseException as error:
        with _noting_errors(error, run_id):
            await lab.cancel_run(run_id)
        raise
    run.conclude(verdict)


@contextlib.contextmanager
def _noting_errors(original: BaseException, run_id: str) -> Iterator[None]:
    """Keep a failed cancellation from masking the `original` exception."""
    try:
        yield
    except (LabError, RuntimeError) as error:  # a closed connection raises RuntimeError
        original.add_note(f"run {run_id} could not be cancelled: {error}")
