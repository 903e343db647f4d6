"""The narrator of `hvc demo --verbose`, which prints everything to the terminal."""

import shutil
import textwrap
import time
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import click

from model.cluster.definition import ClusterDefinition
from model.history.brief import with_node_names
from model.history.recorded import RecordedFact
from orchestrator.safe_output import Styled, echo, rich_console, styled

from .narrator import Narrator

if TYPE_CHECKING:
    from rich.console import RenderableType


REDIRECTED_WIDTH: Final = 150
MIN_TEXT_WIDTH: Final = 20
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
        self.width = shutil.get_terminal_size((REDIRECTED_WIDTH, 0)).columns

    def chapter(self, title: str) -> None:
        """Print a heading with the time since the demo started."""
        click.echo()
        echo(styled(f"== {title} ", bold=True), styled(f"[{time.monotonic() - self._began_s:.1f} s]", dim=True))

    def announce(self, does: str, expect: str) -> None:
        """Print the action and the expected result, wrapped to the terminal's width."""
        self.note(does)
        self._wrapped("expect  ", expect, label_colour="cyan")

    def note(self, text: str) -> None:
        """Print an indented line."""
        self._wrapped("", text)

    def check_result(self, passed: bool, text: str) -> None:
        """Print the result of a check, prefixed with PASS or FAIL."""
        if passed:
            self._wrapped("PASS  ", text, label_colour="green")
        else:
            self._wrapped("FAIL  ", text, label_colour="red")

    def fact(self, fact: RecordedFact, cluster: ClusterDefinition) -> None:
        """Print a fact's cluster log message, with node names in place of ids."""
        self._timed(fact.monotonic_us, cluster.node_name(fact.node), with_node_names(fact.line, cluster), fact.kind)

    def action(self, text: str) -> None:
        """Print an action in the timeline of facts, with the time of day."""
        self._timed(self.now_us(), "hvc", f"{text} (at {datetime.now(UTC):%H:%M:%S} UTC)")

    def _timed(self, at_us: int, source: str, text: str, kind: str = "") -> None:
        self._wrapped(f"{self.elapsed_s(at_us):+8.3f} s  {source:<9} ", text, colour=_COLOURS.get(kind))

    def _wrapped(self, label: str, text: str, *, label_colour: str | None = None, colour: str | None = None) -> None:
        """Print a label and a text. A long text continues below its own first word."""
        room = max(self.width - len(INDENT) - len(label), MIN_TEXT_WIDTH)
        for line in textwrap.wrap(text, room, break_long_words=False, break_on_hyphens=False) or [""]:
            echo(INDENT, styled(label, fg=label_colour), styled(line, fg=colour))
            label = " " * len(label)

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
            self._wrapped("array  ", row)
        if len(rows) > MAX_JOURNAL_ROWS:
            self.note(f"... and {len(rows) - MAX_JOURNAL_ROWS} more")

    def show(self, renderable: RenderableType) -> None:
        """Print a rich renderable."""
        from rich.padding import Padding

        console = rich_console()
        console.width = self.width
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
                self.note(text)
            return False
        echo(styled(f"All checks passed. [{seconds:.1f} s]", fg="green", bold=True))
        return True
