"""Send an operation to the cluster, and repeat it until its result is known.

Every attempt has the same id, so the operation takes effect at most once. It continues in the cluster if the caller
stops waiting.
"""

import asyncio
import math
import uuid
from typing import Final

from hvcluster.v1 import node_pb2
from model.cluster.creation import ALL_WIPED, NO_CLUSTER, REBUILD_REMEDY
from model.cluster.move_types import longest_quick_move_s
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.formats.wording import without_clause
from model.operations import NewCluster, Operation
from model.operations.definition import UNKNOWN_OUTCOME
from model.values import replace
from orchestrator.observe.observer import POLL_S, REQUEST_S, Observer
from runtime.rpc import channels, operation_codec

ELECTION_S: Final = 5.0
"""How long to wait for a leader if nothing was sent yet. With lab timing, this covers detection and an election."""
START_S: Final = 15.0
"""The least time for an operation to start: enough to detect a dead leader with Windows' timing, and to replace it."""
STARTED: Final = "started"
UNANSWERED: Final = "unanswered"
"""The code for an attempt that the receiving node did not answer."""
_NOT_DECIDED: Final = frozenset({"no-leader", "overloaded", "expired"})
_REPEATED: Final = _NOT_DECIDED | UNKNOWN_OUTCOME | {UNANSWERED}


class OutgoingRequest:
    """One operation on its way to the cluster.

    `via` is the node that receives it while that node responds. By default, the leader does. Raises Failure USAGE if
    the operation is invalid.
    """

    def __init__(self, observer: Observer, operation: Operation, via: NodeId | None = None) -> None:
        operation.check()
        if isinstance(operation, NewCluster):
            operation = replace(operation, known_epoch=observer.driver.known_layout.layout.epoch)
        self._observer = observer
        self._operation = operation
        self._via = via
        self._message = node_pb2.OperatorRequest(id=uuid.uuid4().hex, operation=operation_codec.to_proto(operation))
        self._may_have_taken_effect = False
        self.notes: tuple[str, ...] = ()
        """The notes of the latest reply, which are values of `ReplyNote`."""

    @property
    def _usual_s(self) -> float:
        """The time limit for a result. An operation may have to save and restore a VM."""
        return REQUEST_S + longest_quick_move_s(self._observer.driver.definition)

    async def result(self, timeout_s: float | None = None) -> str:
        """Return the text of the result. Raises Failure; its status is TIMEOUT if the outcome is unknown."""
        return (await self._repeat(self._usual_s if timeout_s is None else timeout_s, early=False)).text

    async def started(self, wait_s: float | None = None) -> str | None:
        """Return None once a lasting operation has started, or the text of the result if it has one by then.

        A caller's `wait_s` shortens the time limit, but not below START_S.
        """
        reply = await self._repeat(REQUEST_S if wait_s is None else max(wait_s, START_S), early=True)
        return None if reply.code == STARTED else reply.text

    async def within(self, wait_s: float | None, timeout_s: float | None = None) -> str | None:
        """Like `result`, but return None if the operation continues after `wait_s`. A refusal is always raised."""
        if wait_s is None:
            return await self.result(timeout_s)
        end = asyncio.get_running_loop().time() + wait_s
        text = await self.started(wait_s)
        if text is None and (left_s := end - asyncio.get_running_loop().time()) > 0:
            try:
                return await self.result(left_s)
            except Failure as error:
                if error.status is not Exit.TIMEOUT:
                    raise
        return text

    async def once(self) -> str:
        """Make one attempt at `via`, and return the text of the result. Raises Failure with the code of the reply."""
        return _raise_if_refused(await self._attempt(self._usual_s, at=self._via)).text

    async def _repeat(self, timeout_s: float, *, early: bool) -> node_pb2.OperatorReply:
        self._message.early = early
        async with self._observer.explaining("the cluster to finish the request"):
            return await self._until_answered(timeout_s)

    async def _until_answered(self, timeout_s: float) -> node_pb2.OperatorReply:
        loop = asyncio.get_running_loop()
        end = loop.time() + timeout_s
        is_local = bool(self._operation.SPEC.receiver)  # no record tells whether the receiver has executed it
        while True:
            attempt_s = min(max(end - loop.time(), POLL_S), self._usual_s if is_local else REQUEST_S)
            reply = await self._attempt(attempt_s, self._via if is_local else None)
            is_unknown = self._may_have_taken_effect and not is_local
            if reply.code not in (_NOT_DECIDED | {"interrupted", "restarted"} if is_local else _REPEATED):
                return _raise_if_refused(reply)
            try:
                if loop.time() >= end or (is_unknown and reply.code == "expired"):
                    raise Failure(Exit.TIMEOUT, reply.text)
                await asyncio.sleep(POLL_S)
                limit_s = min(end - loop.time(), REQUEST_S if self._may_have_taken_effect else ELECTION_S)
                await self._observer.until(lambda now: now.has_leader, "a leader", math.ceil(limit_s))
            except Failure as error:
                if not is_unknown:
                    return _raise_if_refused(reply)
                text = f"{error.text}; {self._operation.NAME} may have taken effect, or may still do so"
                raise Failure(Exit.TIMEOUT, text, "see `hvc status`", code="timeout") from None

    async def _attempt(self, timeout_s: float, at: NodeId | None) -> node_pb2.OperatorReply:
        snapshot = await (self._observer.poll_leader() if self._via is None else self._observer.poll())
        if snapshot.is_wiped and not (isinstance(self._operation, NewCluster) or at or self._may_have_taken_effect):
            raise Failure(Exit.REFUSED, ALL_WIPED, REBUILD_REMEDY, code=NO_CLUSTER)
        best = snapshot.best
        if best is None and at is None:
            if not self._may_have_taken_effect:
                raise Failure(
                    Exit.UNREACHABLE, "no node is responding", "start one with `hvc start NODE`", code=UNANSWERED
                )
            return node_pb2.OperatorReply(code=UNANSWERED, text="no node is responding")
        if best is not None and not self._may_have_taken_effect:
            self._message.since = best.commit
        if at is None and best is not None:
            able = {node for node, reply in snapshot.replies.items() if reply.quorum}
            at = next((node for node in (self._via, best.leader) if node in able), best.node)
            if not able and isinstance(self._operation, NewCluster):
                at = min(snapshot.wiped_hosts, default=at)  # it founds a new log, or says why it cannot
        assert at is not None, "a node has replied"
        reply = await self._call(at, snapshot.node_name(at), timeout_s)
        self._may_have_taken_effect |= reply.code in (STARTED, UNANSWERED, *UNKNOWN_OUTCOME)
        self.notes = tuple(reply.notes)
        return reply

    async def _call(self, node: NodeId, name: str, timeout_s: float) -> node_pb2.OperatorReply:
        address = (await self._observer.driver.addresses()).nodes.get(node)
        if address is None:
            return _unanswered(f"{name} is unreachable")
        result = await channels.unary(self._observer.node_stub(address).Request, self._message, timeout_s)
        if result.outcome is channels.CallOutcome.DEADLINE:
            return node_pb2.OperatorReply(code="timeout", text="the cluster did not reply in time")
        return result.reply or _unanswered(f"{name} is not responding: {result.detail}")


def _unanswered(problem: str) -> node_pb2.OperatorReply:
    remedy = "see `hvc status`"
    return node_pb2.OperatorReply(code=UNANSWERED, text=f"{problem}; {remedy}", remedy=remedy)


async def send(observer: Observer, operation: Operation, via: NodeId | None = None) -> str:
    """Send an operation, and return the text of its result. Raises Failure."""
    return await OutgoingRequest(observer, operation, via).result()


async def require_leader(observer: Observer) -> None:
    """Wait for a leader before a step that cannot be undone. Raises Failure REFUSED if no node becomes the leader."""
    try:
        await observer.until(lambda now: now.has_leader, "a leader", ELECTION_S)
    except Failure as error:
        raise Failure(Exit.REFUSED, f"nothing was changed: {error.text}", error.remedy, code="no-leader") from None


def _raise_if_refused(reply: node_pb2.OperatorReply) -> node_pb2.OperatorReply:
    if not reply.ok:
        raise failure_of(reply)
    return reply


def failure_of(reply: node_pb2.OperatorReply) -> Failure:
    """Return the failure for a refusal."""
    status = {"invalid": Exit.USAGE, "timeout": Exit.TIMEOUT, UNANSWERED: Exit.UNREACHABLE}.get(
        reply.code, Exit.REFUSED
    )
    if reply.code.startswith("unknown-"):
        status = Exit.NOT_FOUND
    # A refusal stays in one piece, because callers quote its text in messages that have their own remedy.
    remedy = "" if status is Exit.REFUSED else reply.remedy
    text = without_clause(reply.text, remedy)
    return Failure(status, text or reply.code, remedy, code=reply.code, notes=reply.notes, subject=reply.subject)
