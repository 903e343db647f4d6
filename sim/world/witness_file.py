"""The simulated server of a file share or cloud witness, and the links to it.

The server can be dead, slow or unreachable. The file follows the rules in `model.storage.witness_file` and survives a
crash. Each request gets exactly one reply. After a timeout the reply is UNKNOWN: the request may have been executed, or
may be executed later.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial

from model.cluster.definition import WitnessResource
from model.cluster.vocabulary import NodeId
from model.links.impairment import SMALL_REQUEST_BYTES
from model.links.table import WITNESS_END, Hop, LinkKind
from model.storage.witness_file import ACCESS_DENIED, NO_REPLY, ShareReply, ShareRequest, StoredFile, execute_request
from node.core.interface import events as ev

from .interface import NodeProcess
from .simulation import Simulation

LINK_LOW_US, LINK_HIGH_US = 200, 3_000


class SimShare:
    """The servers of all file share and cloud witnesses, by name. Cuts and delays affect every server."""

    def __init__(self, world: Simulation) -> None:
        self._world = world
        self.dead: set[str] = set()
        self._run_ids: Counter[str] = Counter()
        self.files: dict[str, StoredFile] = {}
        self.key_revoked = False
        """True if the cluster's credentials were revoked, so that every request is denied."""
        self.cut_out: set[NodeId] = set()
        """Nodes whose requests to the server are dropped."""
        self.cut_in: set[NodeId] = set()
        """Nodes that do not receive the server's replies."""

    @property
    def server(self) -> str:
        """The name of the server of the configured witness."""
        return (self._world.definition.witness or WitnessResource()).server

    @property
    def file(self) -> StoredFile:
        """The file of the configured witness."""
        return self.files.get(self.server, StoredFile())

    def kill(self) -> None:
        """Simulate SIGKILL of the configured witness's server. Pending replies are lost; the file survives."""
        self.dead.add(self.server)
        self._run_ids[self.server] += 1

    def start(self) -> None:
        """Start every server."""
        self.dead.clear()

    @property
    def healthy(self) -> bool:
        is_slow = self._world.shaper.worst_delay_us(LinkKind.WITNESS) > 0
        return not self.dead and not is_slow and not self.key_revoked and not self.cut_out and not self.cut_in

    def submit(self, machine: NodeProcess, token: int, request: ShareRequest, witness: WitnessResource) -> None:
        """Send a node's request to the server."""
        call = _PendingCall(self._world, machine, token)
        self._world.after(machine.timing.witness_call, call.complete, NO_REPLY)
        self._send(machine.node, partial(self._arrives, machine, call, request, witness), outward=True)

    def _send(self, node: NodeId, arrives: Callable[[], None], *, outward: bool) -> None:
        hop = Hop(LinkKind.WITNESS, node, WITNESS_END, outward)
        added = self._world.shaper.stream_delay((hop,), SMALL_REQUEST_BYTES)
        if added is not None:
            self._world.after(self._latency() + added, arrives)

    def _latency(self) -> int:
        return LINK_LOW_US + int(self._world.random.random() * (LINK_HIGH_US - LINK_LOW_US))

    def _arrives(
        self, machine: NodeProcess, call: _PendingCall, request: ShareRequest, witness: WitnessResource
    ) -> None:
        server = witness.server
        returns = partial(self._returns, machine.node, server, self._run_ids[server], call)
        if machine.node in self.cut_out:
            return
        if server in self.dead:
            self._world.after(self._latency(), call.complete, NO_REPLY)  # connection refused
            return
        if self.key_revoked:
            self._send(machine.node, partial(returns, ACCESS_DENIED), outward=False)
            return
        before = self.files.get(server, StoredFile())
        after, reply = execute_request(before, request)
        if after is not before:
            self.files[server] = after
            self._world.watcher.tag_written(witness, after.data)
        self._send(machine.node, partial(returns, reply), outward=False)

    def _returns(self, node: NodeId, server: str, run_id: int, call: _PendingCall, reply: ShareReply) -> None:
        if run_id == self._run_ids[server] and node not in self.cut_in:
            call.complete(reply)


class _PendingCall:
    """A pending request from one incarnation of a node's process. Only the first reply is delivered."""

    def __init__(self, world: Simulation, machine: NodeProcess, token: int) -> None:
        self._world = world
        self._machine = machine
        self._run_id = machine.run_id
        self._token = token
        self._open = True

    def complete(self, reply: ShareReply) -> None:
        """Deliver the reply or the timeout."""
        if self._open and self._machine.run_id == self._run_id:
            self._open = False
            self._machine.deliver(ev.WitnessReplied(self._token, reply))
