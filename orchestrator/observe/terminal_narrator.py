"""The narrator of `hvc demo`, which prints to the terminal."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

import click

from model.cluster.definition import ClusterDefinition
from model.history.recorded import RecordedFact
from orchestrator.safe_output import Styled, echo, rich_console, styled

from .narrator import Narrator
from .records import with_node_names

if TYPE_CHECKING:
    from rich.console import RenderableType


MAX_LINE: Final = 150
INDENT: Final = "   "
MAX_JOURNAL_ROWS: Final = 6
_COLOURS: Final = {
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
    """Prints each message immediately."""

    def __init__(self) -> None:
        super().__init__()
        self._began_s = time.monotonic()

    def chapter(self, title: str) -> None:
        """Print a heading with the time since the demo started."""
        click.echo()
        echo(styled(f"== {title} ", bold=True), styled(f"[{time.monotonic() - self._began_s:.1f} s]", dim=True))

    def announce(self, does: str, expect: str) -> None:
        """Print the action and the expected result, wrapped to the terminal's width."""
        width = shutil.get_terminal_size((MAX_LINE, 0)).columns
        click.echo(click.wrap_text(does, width, INDENT, INDENT))
        label = f"{INDENT}expect  "
        wrapped = click.wrap_text(expect, width, label, " " * len(label))
        echo(INDENT, styled("expect", fg="cyan"), "  ", wrapped.removeprefix(label))

    def note(self, text: str) -> None:
        """Print an indented line."""
        click.echo(f"   {text}")

    def check_result(self, passed: bool, text: str) -> None:
        """Print the result of a check, prefixed with PASS or FAIL."""
        verdict = styled("PASS", fg="green") if passed else styled("FAIL", fg="red", bold=True)
        echo("   ", verdict, f"  {text}")

    def fact(self, fact: RecordedFact, cluster: ClusterDefinition) -> None:
        """Print a fact's cluster log message, with node names in place of ids."""
        text = with_node_names(fact.line, cluster)
        if len(text) > MAX_LINE:
            text = text[: MAX_LINE - 3] + "..."
        colour = _COLOURS.get(fact.kind)
        self._timed(fact.monotonic_us, cluster.node_name(fact.node), styled(text, fg=colour) if colour else text)

    def action(self, text: str) -> None:
        """Print an action in the timeline of facts."""
        self._timed(self.now_us(), "hvc", text)

    def _timed(self, at_us: int, source: str, text: str) -> None:
        echo(f"   {self.elapsed_s(at_us):+8.3f} s  {source:<9} ", text)

    def downtime(self, parts: Mapping[str, float], explained: Mapping[str, str]) -> None:
        """Print a bar for each phase."""
        total = sum(parts.values()) or 1.0
        for name, value in parts.items():
            bar = "#" * max(1, round(40 * max(0.0, value) / total))
            self.note(f"{name:<12}{value * 1000:8.0f} ms  {bar:<40}  {explained.get(name, '')}")

    def journal(self, lines: Iterable[str]) -> None:
        """Print the first MAX_JOURNAL_ROWS rows."""
        rows = list(lines)
        for row in rows[:MAX_JOURNAL_ROWS]:
            echo(styled("   array  ", dim=True), row)
        if len(rows) > MAX_JOURNAL_ROWS:
            self.note(f"... and {len(rows) - MAX_JOURNAL_ROWS} more")

    def show(self, renderable: RenderableType) -> None:
        """Print a rich renderable, at the terminal's width or at MAX_LINE if the output is redirected."""
        from rich.padding import Padding

        console = rich_console()
        if not console.is_terminal:
            console.width = MAX_LINE
        with console.capture() as captured:
            console.print(Padding(renderable, (0, 0, 0, 3), expand=False))
        for line in captured.get().splitlines():
            echo(Styled(line.rstrip()))

    def end(self) -> bool:
        """Print the summary. Return True if all checks passed."""
        click.echo()
        seconds = time.monotonic() - self._began_s
        if self.failures:
            echo(styled(f"Failed checks ({len(self.failures)}):", fg="red", bold=True))
            for text in self.failures:
                click.echo(f"   {text}")
            return False
        echo(styled(f"All checks passed. [{seconds:.1f} s]", fg="green", bold=True))
        return True
