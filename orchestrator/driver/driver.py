"""The interface of a lab, whoever runs its processes: what it can be asked, and what can be done to it.

Implemented by `local` (processes of this machine), `compose` (containers), and
`orchestrator.operate.guest_lab` (guest clusters). The same commands drive them all.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Protocol

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from orchestrator.errors import Exit, Failure

from .state import ProcessState, Role


@dataclass(frozen=True, slots=True)
class Address:
    """A TCP address."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class Addresses:
    """Where to ask: nodes' admin services, the array, and the client ports of VMs and of roles that serve.

    Absent: not reachable now.
    """

    nodes: Mapping[NodeId, Address] = field(default_factory=dict)
    san: Address | None = None
    vms: Mapping[str, Address] = field(default_factory=dict)
    services: Mapping[str, Address] = field(default_factory=dict)

    def of(self, group: str) -> str | None:
        """Where clients of a group connect."""
        found = self.vms.get(group) or self.services.get(group)
        return None if found is None else str(found)


class LinkKind(Enum):
    """What a node can be cut from."""

    BUS = "bus"
    PEERS = "peers"
    ARRAY = "array"
    WITNESS = "witness"
    NETWORK = "network"


class CutDirection(Enum):
    """Which way a cut works."""

    BOTH = "both"
    OUT = "out"
    IN = "in"


@dataclass(frozen=True, slots=True)
class Cut:
    """One wire of one node. `name`: the bus, the peer's node id, the path or the network; empty for all."""

    link: LinkKind
    name: str = ""
    direction: CutDirection = CutDirection.BOTH


@dataclass(frozen=True, slots=True)
class LinkQuality:
    """How well a node's wires work. Shares are 0 to 0.9, delays 0 to 60 s; what the delays mean is in chaos.proto."""

    loss: float = 0.0
    duplication: float = 0.0
    message_delay_us: int = 0
    array_delay_us: int = 0
    witness_delay_us: int = 0


class StartMode(Enum):
    """How a process is started: the argument that its command line gets for this once, and what it is for."""

    NORMAL = ("", "as it was started first")
    REJOIN_EMPTY = ("--rejoin-empty", "a node sets its saved state aside and joins without it")
    FORCE_QUORUM = ("--force-quorum", "a node forms the cluster by itself; its database replaces all others")
    PREVENT_QUORUM = ("--prevent-quorum", "a node only joins a cluster, and never helps to form one")
    IGNORE_PERSISTENT_STATE = ("--ignore-persistent-state", "a node helps to form a cluster whose groups stay offline")

    @property
    def arguments(self) -> tuple[str, ...]:
        """What is added to the command line."""
        return (self.value[0],) if self.value[0] else ()


@dataclass(frozen=True, slots=True)
class Member:
    """One process of a lab: its name, what it is, how it lives."""

    name: str
    role: Role
    state: ProcessState
    node: NodeId
    pid: int = 0
    reason: str = ""
    """Why a dead process exited, if it recorded that."""

    @property
    def condition(self) -> str:
        """Its state, with the reason if there is one: "dead (No space left on device)"."""
        return f"{self.state.value} ({self.reason})" if self.reason else self.state.value


class Driver(Protocol):
    """Starts, breaks and finds the processes of one lab."""

    @property
    def definition(self) -> ClusterDefinition:
        """The cluster this lab runs."""
        ...

    async def members(self) -> tuple[Member, ...]:
        """Every process with its life now."""
        ...

    async def addresses(self) -> Addresses:
        """Where to ask now."""
        ...

    def data_directory(self, name: str) -> Path | None:
        """The folder in which a process keeps its data, if it can be read from here."""
        ...

    async def kill(self, name: str) -> None:
        """End it at once (SIGKILL). Nothing happens if it is dead."""
        ...

    async def start(self, name: str, how: StartMode = StartMode.NORMAL) -> None:
        """Start it again and wait until it serves. Nothing happens if it runs."""
        ...

    async def freeze(self, name: str) -> None:
        """Stop it in its tracks (SIGSTOP)."""
        ...

    async def thaw(self, name: str) -> None:
        """Let a frozen one go on (SIGCONT)."""
        ...

    async def end(self, name: str, pid: int = 0) -> None:
        """Ask the process to end (SIGTERM) and wait for it. `pid`: that one alone, and none that was started since."""
        ...

    async def wipe(self, name: str) -> None:
        """Empty a dead node's disk (its saved state)."""
        ...

    async def cut(self, name: str, cut: Cut) -> None:
        """Cut a node from a wire."""
        ...

    async def heal(self, name: str, cut: Cut | None) -> None:
        """Heal one wire of a node, or all."""
        ...

    async def degrade(self, name: str, quality: LinkQuality) -> None:
        """Let a node's wires work that well from now on, as long as its process lives."""
        ...


async def member(driver: Driver, name: str, role: Role | None = None) -> Member:
    """A process by name (any case; a node also by its number). Raises Failure NOT_FOUND with near names."""
    members = [m for m in await driver.members() if role is None or m.role is role]
    for found in members:
        if found.name.lower() == name.lower() or (found.node and str(found.node) == name):
            return found
    names = [m.name for m in members]
    what = "process" if role is None else role.name.lower()
    from model.formats.suggestions import suggest

    raise Failure(
        Exit.NOT_FOUND, f"there is no {what} {name!r}", suggest(name, names) or f"there are {', '.join(names)}"
    )
