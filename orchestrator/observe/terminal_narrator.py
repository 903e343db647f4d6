"""The narrator of `hvc demo`, which prints to the terminal."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

import click

from orchestrator.safe_output import Styled, echo, rich_console, styled

from .downtime import DowntimeParts
from .narrator import Narrator

if TYPE_CHECKING:
    from rich.console import RenderableType

    from model.cluster.definition import ClusterDefinition

    from .observer import NodeFact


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


class TerminalNarrator(Narrator):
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

    def note(self, text: str) -> None:
        """A line."""
        click.echo(f"   {text}")

    def check_result(self, passed: bool, text: str) -> None:
        """A line that begins with whether it held."""
        verdict = styled("held  ", fg="green") if passed else styled("BROKEN", fg="red", bold=True)
        echo("   ", verdict, f"  {text}")

    def fact(self, fact: NodeFact, cluster: ClusterDefinition) -> None:
        """A line as the cluster log has it."""
        line = fact.line
        text = line.line if len(line.line) <= MAX_LINE else line.line[: MAX_LINE - 3] + "..."
        colour = _LOUD.get(line.kind)
        self._timed(line.monotonic_us, cluster.node_name(fact.node), styled(text, fg=colour) if colour else text)

    def action(self, text: str) -> None:
        """A line among the facts."""
        self._timed(self.now_us(), "hvc", text)

    def _timed(self, at_us: int, who: str, text: str) -> None:
        echo(f"   {self.elapsed_s(at_us):+8.3f} s  {who:<9} ", text)

    def downtime(self, parts: DowntimeParts, explained: Mapping[str, str]) -> None:
        """A bar for each part."""
        total = sum(value for _, value in parts.steps() if value is not None) or 1.0
        for name, value in parts.steps():
            if value is None:
                self.note(f"{name:<12} not recorded")
                continue
            bar = "#" * max(1, round(40 * max(0.0, value) / total))
            self.note(f"{name:<12}{value * 1000:8.0f} ms  {bar:<40}  {explained.get(name, '')}")

    def journal(self, lines: Iterable[str]) -> None:
        """The first rows."""
        rows = list(lines)
        for row in rows[:MOST_ROWS]:
            echo(styled("   array  ", dim=True), row)
        if len(rows) > MOST_ROWS:
            self.note(f"... and {len(rows) - MOST_ROWS} more")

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
        if self.failures:
            echo(styled(f"{len(self.failures)} promise(s) did not hold:", fg="red", bold=True))
            for text in self.failures:
                click.echo(f"   {text}")
            return False
        echo(styled(f"Every promise held. [{seconds:.1f} s]", fg="green", bold=True))
        return True
