"""The target of a live migration: accept a VM, store its memory, and use that memory to resume the VM.
Receiving the memory does not start the VM. The memory is used only once, by the assignment that carries its move number
and this node's incarnation. It is discarded as soon as the database shows that no such assignment will come.
"""

from model.cluster.vocabulary import FencingToken, NodeId
from node.core.database.context import NodeContext
from node.core.database.database import Group
from node.core.interface.messages import LastOfVm, MemoryImage, OfferVm, VmServed, VmTaken, WhereIsVm, is_sane
from node.core.interface.procedure import Paths

MAX_INCOMING = 64
"""The maximum number of incoming migrations, which is higher than any configurable migration limit."""


class ExpectedVm:
    """An incoming VM. `image` is set once all its memory has arrived."""

    def __init__(self, fencing_token: FencingToken, move: int, source: NodeId) -> None:
        self.fencing_token = fencing_token
        self.move = move
        self.source = source
        self.image: MemoryImage | None = None


class Incoming:
    """This node's incoming live migrations."""

    def __init__(self, context: NodeContext, *, paths: Paths) -> None:
        self._me = context.me
        self._incarnation = context.incarnation
        self._database = context.database
        self._paths = paths
        self._out = context.out
        self._served: dict[str, tuple[FencingToken, str]] = {}
        self.held: dict[str, ExpectedVm] = {}

    def offered(self, sender: NodeId, message: OfferVm, *, busy: bool) -> None:
        """Accept or reject an offered VM. `busy` means that an earlier instance of the group is still active here."""
        held = self.held.get(message.group)
        if held is None or (held.fencing_token, held.move) < (message.fencing_token, message.move):
            problem = self._problem(busy)
            if problem:
                self._reply(sender, message, False, False, problem)
                return
            self.held[message.group] = ExpectedVm(message.fencing_token, message.move, sender)
        elif (held.fencing_token, held.move) > (message.fencing_token, message.move):
            return  # a stale offer
        self._reply(sender, message, True, False, "accepted")

    def _problem(self, busy: bool) -> str:
        if not self._paths():
            return "the target cannot reach the array"
        if len(self.held) >= MAX_INCOMING:
            return f"the target already has {MAX_INCOMING} incoming migrations"
        return "a previous instance of the VM is still running on the target" if busy else ""

    def last(self, sender: NodeId, message: LastOfVm) -> None:
        """Store the final part of the VM's memory and confirm its receipt to the source."""
        held = self.held.get(message.group)
        expected = (message.fencing_token, message.move, sender)
        if held is None or (held.fencing_token, held.move, held.source) != expected or not is_sane(message.image):
            self._reply(sender, message, False, True, "the target is not expecting this VM")
            return
        held.image = message.image
        self._reply(sender, message, True, True, "")

    def _reply(self, to: NodeId, request: OfferVm | LastOfVm, ok: bool, holds: bool, reason: str) -> None:
        self._out.send(to, VmTaken(request.group, request.fencing_token, request.move, ok, holds, reason))

    def take(self, group: Group) -> tuple[MemoryImage, NodeId] | None:
        """Remove and return the memory for a new assignment, with its source node. Return None if the VM must boot."""
        held = self.held.get(group.name)
        if held is None or not group.resumes or group.holder != self._incarnation:
            return None
        if held.image is None or group.fencing_token <= held.fencing_token or held.move != group.resumes:
            return None
        del self.held[group.name]
        return held.image, held.source

    def discard_stale(self) -> None:
        """Discard memory that, according to the database, will never be resumed here."""
        groups = self._database().groups
        for name, held in tuple(self.held.items()):
            group = groups.get(name)
            if group is None or self._is_over(group, held):
                del self.held[name]

    def _is_over(self, group: Group, held: ExpectedVm) -> bool:
        if group.fencing_token < held.fencing_token or (
            group.fencing_token == held.fencing_token and group.moves < held.move
        ):
            return False  # our database does not show the move yet
        if group.fencing_token == held.fencing_token:
            return not (group.migrates and group.moves == held.move and group.moving_to == self._me)
        return not (group.resumes == held.move and group.owner == self._me)

    def serves(self, source: NodeId, group: str, fencing_token: FencingToken, address: str) -> None:
        """Send a migrated VM's new address to its previous owner."""
        self._served[group] = fencing_token, address
        self._out.send(source, VmServed(group, fencing_token, address))

    def address_requested(self, sender: NodeId, message: WhereIsVm) -> None:
        """Resend a migrated VM's address at its previous owner's request."""
        served = self._served.get(message.group)
        if served is not None and served[0] >= message.fencing_token:
            self._out.send(sender, VmServed(message.group, *served))
