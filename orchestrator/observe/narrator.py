"""Tells people what happens while it happens, and cuts the downtime of a failover into its parts.

Tells only what was observed: facts that nodes recorded, rows that the array recorded, answers that a client got. Where
it is told, in a terminal or on a page, is up to the kind of `Narrator`.

The parts are detection, decision, reservation, VM start and client. They follow from recorded facts and from what a
client saw, all on the machine's monotonic clock. A part whose fact is missing is None, never a guess.
"""

from __future__ import annotations

import asyncio
import shutil
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import click

from hvcluster.v1 import node_pb2
from model.history.facts import FactKind
from orchestrator.safe_output import Styled, echo, rich_console, styled

if TYPE_CHECKING:
    from rich.console import RenderableType

    from model.cluster.definition import ClusterDefinition
    from model.cluster.vocabulary import NodeId
    from orchestrator.driver.driver import Address

    from .observer import Observer, Told


_DETECTED = (FactKind.NODE_UNREACHABLE.name, FactKind.CONNECTION_LOST.name)


@dataclass(frozen=True, slots=True)
class Parts:
    """Instants in seconds after the fault; None: no such fact."""

    detected_s: float | None
    decided_s: float | None
    reserved_s: float | None
    online_s: float | None
    client_s: float | None

    def steps(self) -> tuple[tuple[str, float | None], ...]:
        """The parts as durations in the order they happen."""
        return (
            ("detection", self.detected_s),
            ("decision", _minus(self.decided_s, self.detected_s)),
            ("reservation", _minus(self.reserved_s, self.decided_s)),
            ("VM start", _minus(self.online_s, self.reserved_s)),
            ("client", _minus(self.client_s, self.online_s)),
        )


def _minus(later: float | None, earlier: float | None) -> float | None:
    return None if later is None or earlier is None else later - earlier


def cut(
    facts: Iterable[node_pb2.FactLine], vm: str, generation: int, lost: int, fault_us: int, client_s: float | None
) -> Parts:
    """Cut the takeover of `vm` that made `generation`, after node `lost` met a fault at `fault_us`.

    `client_s`: the monotonic second at which a client was answered again.
    """
    after = sorted((line for line in facts if line.monotonic_us >= fault_us), key=lambda line: line.monotonic_us)

    def first(kinds: tuple[str, ...], **about: str) -> float | None:
        for line in after:
            if line.kind in kinds and all(line.about.get(name) == value for name, value in about.items()):
                return (line.monotonic_us - fault_us) / 1_000_000
        return None

    ours = {"group": vm, "generation": str(generation)}
    return Parts(
        detected_s=first(_DETECTED, peer=str(lost)),
        decided_s=first((FactKind.GROUP_ASSIGNED.name,), **ours),
        reserved_s=first((FactKind.DISK_ONLINE.name,), **ours),
        online_s=first((FactKind.VM_ONLINE.name,), **ours),
        client_s=None if client_s is None else client_s - fault_us / 1_000_000,
    )


TOLD: Final = frozenset(
    kind.name
    for kind in (
        FactKind.NODE_UNREACHABLE,
        FactKind.CONNECTION_LOST,
        FactKind.ELECTION_STARTED,
        FactKind.LEADER_ELECTED,
        FactKind.NODE_DOWN,
        FactKind.VOTES_CHANGED,
        FactKind.GROUP_ASSIGNED,
        FactKind.GROUP_WAITING,
        FactKind.GROUP_FAILED,
        FactKind.GROUP_NOT_ONLINE,
        FactKind.DISK_ARBITRATING,
        FactKind.DISK_PREEMPTED,
        FactKind.DISK_ONLINE,
        FactKind.DISK_LOST,
        FactKind.DISK_SUPERSEDED,
        FactKind.VM_STARTING,
        FactKind.VM_ONLINE,
        FactKind.VM_STOPPED,
        FactKind.QUORUM_LOST,
        FactKind.QUORUM_HELD,
        FactKind.WITNESS_HELD,
        FactKind.WITNESS_LOST,
        FactKind.WITNESS_CHALLENGED,
        FactKind.NODE_UP,
        FactKind.SERVICE_STARTED,
        FactKind.LEADER_RESIGNED,
    )
)
"""What belongs to a failover's story; routes and reports are for `hvc log`."""

SETTLE_S: Final = 0.1
"""Lines of several nodes are held back this long so that they come out in order of time."""


class Narrator(ABC):
    """Tells steps, sentences, promises, and the facts of all nodes as they are recorded.

    `broken`: what happened instead of promises that did not hold.
    """

    def __init__(self) -> None:
        self._zero_us = self.now_us()
        self.broken: list[str] = []

    @abstractmethod
    def chapter(self, title: str) -> None:
        """A new part of the story."""

    @abstractmethod
    def announce(self, does: str, expect: str) -> None:
        """What will be done now, and what to expect of it. Commands stand between backquotes."""

    @abstractmethod
    def say(self, text: str) -> None:
        """A plain sentence."""

    @abstractmethod
    def promise(self, held: bool, text: str) -> None:
        """What was promised if it held, what happened instead if not."""

    @abstractmethod
    def fact(self, told: Told, cluster: ClusterDefinition) -> None:
        """One fact, recorded by a node of that cluster."""

    @abstractmethod
    def done(self, text: str) -> None:
        """What was just done to the lab."""

    @abstractmethod
    def cut(self, parts: Parts, explained: Mapping[str, str]) -> None:
        """The downtime, cut into its parts, with a few words about each."""

    @abstractmethod
    def journal(self, lines: Iterable[str]) -> None:
        """Rows of the array's journal."""

    def check(self, held: bool, promise: str, otherwise: str) -> None:
        """A promise that can be judged now: what was promised, and what happened instead if it did not hold."""
        if not held:
            self.broken.append(otherwise)
        self.promise(held, promise if held else otherwise)

    def now_us(self) -> int:
        """The instant, on the clock of recorded facts."""
        return time.monotonic_ns() // 1000

    def zero(self) -> int:
        """From here on, facts are told by the time since now; returns the instant in microseconds."""
        self._zero_us = self.now_us()
        return self._zero_us

    def since_zero_s(self, at_us: int | None = None) -> float:
        """How long after the zero an instant was, in seconds; without one, how long ago the zero was."""
        return ((self.now_us() if at_us is None else at_us) - self._zero_us) / 1_000_000

    async def follow(self, *levels: Observer) -> None:
        """Tell the facts of all nodes of these clusters from now on; cancel it to end. A node that returns is heard
        again.
        """
        held: list[tuple[Told, ClusterDefinition]] = []
        arrived = asyncio.Event()

        async def listen(observer: Observer, node: NodeId, address: Address) -> None:
            while True:
                async for told in observer.facts(node, address, follow=True):
                    if told.line.kind in TOLD and told.line.monotonic_us >= self._zero_us:
                        held.append((told, observer.driver.definition))
                        arrived.set()
                await asyncio.sleep(SETTLE_S)

        async with asyncio.TaskGroup() as group:
            for observer in levels:
                for node, address in (await observer.driver.addresses()).nodes.items():
                    group.create_task(listen(observer, node, address), name=f"facts of node {node}")
            seen: set[tuple[str, int, int]] = set()
            while True:
                await arrived.wait()
                arrived.clear()
                await asyncio.sleep(SETTLE_S)
                now, held[:] = sorted(held, key=lambda t: (t[0].line.monotonic_us, t[1].name, t[0].node)), []
                for told, cluster in now:
                    identity = (cluster.node_name(told.node), told.line.sequence, told.line.monotonic_us)
                    if identity not in seen and told.line.monotonic_us >= self._zero_us:
                        seen.add(identity)
                        self.fact(told, cluster)


# ----------------------------------------------------------------------------------------------------------------------
# Tells a story in a terminal, line by line.

MAX_LINE: Final = 150
INDENT: Final = "   "
MOST_ROWS: Final = 6
"""Rows of the array's journal that are shown."""
_LOUD: Final = {
    "VM_ONLINE": "green",
    "NODE_UNREACHABLE": "yellow",
    "DISK_PREEMPTED": "yellow",
    "DISK_LOST": "yellow",
    "VM_STOPPED": "yellow",
    "GROUP_FAILED": "red",
    "GROUP_NOT_ONLINE": "red",
    "GROUP_ASSIGNED": "cyan",
    "LEADER_ELECTED": "cyan",
}


class Terminal(Narrator):
    """Prints everything as soon as it is told."""

    def __init__(self) -> None:
        super().__init__()
        self._began_s = time.monotonic()

    def chapter(self, title: str) -> None:
        """A heading, with the time since the beginning."""
        click.echo()
        echo(styled(f"== {title} ", bold=True), styled(f"[{time.monotonic() - self._began_s:.1f} s]", dim=True))

    def announce(self, does: str, expect: str) -> None:
        """Both as sentences, as wide as the terminal."""
        width = shutil.get_terminal_size((MAX_LINE, 0)).columns
        click.echo(click.wrap_text(does, width, INDENT, INDENT))
        label = f"{INDENT}expect  "
        wrapped = click.wrap_text(expect, width, label, " " * len(label))
        echo(INDENT, styled("expect", fg="cyan"), "  ", wrapped.removeprefix(label))

    def say(self, text: str) -> None:
        """A line."""
        click.echo(f"   {text}")

    def promise(self, held: bool, text: str) -> None:
        """A line that begins with whether it held."""
        verdict = styled("held  ", fg="green") if held else styled("BROKEN", fg="red", bold=True)
        echo("   ", verdict, f"  {text}")

    def fact(self, told: Told, cluster: ClusterDefinition) -> None:
        """A line as the cluster log has it."""
        line = told.line
        text = line.line if len(line.line) <= MAX_LINE else line.line[: MAX_LINE - 3] + "..."
        colour = _LOUD.get(line.kind)
        self._timed(line.monotonic_us, cluster.node_name(told.node), styled(text, fg=colour) if colour else text)

    def done(self, text: str) -> None:
        """A line among the facts."""
        self._timed(self.now_us(), "hvc", text)

    def _timed(self, at_us: int, who: str, text: str) -> None:
        echo(f"   {self.since_zero_s(at_us):+8.3f} s  {who:<9} ", text)

    def cut(self, parts: Parts, explained: Mapping[str, str]) -> None:
        """A bar for each part."""
        total = sum(value for _, value in parts.steps() if value is not None) or 1.0
        for name, value in parts.steps():
            if value is None:
                self.say(f"{name:<12} not recorded")
                continue
            bar = "#" * max(1, round(40 * max(0.0, value) / total))
            self.say(f"{name:<12}{value * 1000:8.0f} ms  {bar:<40}  {explained.get(name, '')}")

    def journal(self, lines: Iterable[str]) -> None:
        """The first rows."""
        rows = list(lines)
        for row in rows[:MOST_ROWS]:
            echo(styled("   array  ", dim=True), row)
        if len(rows) > MOST_ROWS:
            self.say(f"... and {len(rows) - MOST_ROWS} more")

    def show(self, drawn: RenderableType) -> None:
        """Something with lines of its own, as wide as the terminal; in a file as wide as it needs to be."""
        from rich.padding import Padding

        console = rich_console()
        if not console.is_terminal:
            console.width = MAX_LINE
        with console.capture() as captured:
            console.print(Padding(drawn, (0, 0, 0, 3), expand=False))
        for line in captured.get().splitlines():
            echo(Styled(line.rstrip()))

    def end(self) -> bool:
        """The last words; True if every promise held."""
        click.echo()
        seconds = time.monotonic() - self._began_s
        if self.broken:
            echo(styled(f"{len(self.broken)} promise(s) did not hold:", fg="red", bold=True))
            for text in self.broken:
                click.echo(f"   {text}")
            return False
        echo(styled(f"Every promise held. [{seconds:.1f} s]", fg="green", bold=True))
        return True
