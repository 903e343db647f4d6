"""Runs the actions that a visitor clicks, and shows their results and errors."""

import asyncio
import html
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, Literal

from nicegui import ui

from frontends.console.pages import permission
from frontends.console.state.commands import Command
from model.errors import Failure, unexpected
from orchestrator.operate.done import OperationResult

MAX_LINES: Final = 4
MAX_CONCURRENT: Final = 32
_OUTCOMES: Final = {"bad": "failed", "wait": "in progress", "good": "done"}


class ActionResults:
    """The results of button clicks, one line each.

    Lines are cleared on the next click, unless an action is still running. That way a slow action cannot hide the
    message that a later action was refused.
    """

    def __init__(self) -> None:
        self._lines: list[tuple[Literal["wait", "good", "bad"], str]] = []

    def begin(self, label: str) -> int:
        """Add a pending line and return its index."""
        if all(state != "wait" for state, _ in self._lines):
            self._lines.clear()
        self._lines.append(("wait", f"{label} ..."))
        return len(self._lines) - 1

    def finish(self, line: int, state: Literal["good", "bad"], text: str) -> None:
        """Replace a pending line with its result."""
        self._lines[line] = state, text

    async def report(
        self, label: str, action: Callable[[], Awaitable[OperationResult]], show: Callable[[str], object]
    ) -> None:
        """Run an action, report it on its own line, and call `show` with the HTML when it starts and ends.

        The line is completed even if the action fails. Any exception other than `Failure` is re-raised, so that NiceGUI
        logs it.
        """
        line = self.begin(label)
        show(self.html())
        try:
            self.finish(line, "good", (await action()).line())
        except Failure as failure:
            self.finish(line, "bad", str(failure))
        except BaseException as error:
            self.finish(line, "bad", f"{label}: {unexpected(error)}")
            raise
        finally:
            show(self.html())

    def html(self) -> str:
        """Return one paragraph per line. Beyond MAX_LINES, errors come first and the rest are counted."""
        lines = self._lines
        if len(lines) > MAX_LINES:
            lines = sorted(lines, key=lambda line: ("bad", "wait", "good").index(line[0]))
            rest = Counter(_OUTCOMES[state] for state, _ in lines[MAX_LINES:])
            counts = ", ".join(f"{number} more {outcome}" for outcome, number in rest.items())
            lines = [*lines[:MAX_LINES], (lines[MAX_LINES][0], f"{counts}.")]
        return "".join(f"<p class='{state}'>{html.escape(text)}</p>" for state, text in lines)


class ResultBox:
    """The place on a page where results appear. It is hidden while it is empty."""

    def __init__(self) -> None:
        self._results = ActionResults()
        with ui.element("div").classes("results"):
            self._lines = ui.html(sanitize=False).props('role="status"')
            ui.button(icon="close", color=None, on_click=lambda: self._lines.set_content("")).props(
                'flat dense size=sm aria-label="Dismiss"'
            )

    async def report(self, label: str, action: Callable[[], Awaitable[OperationResult]]) -> None:
        """Run an action and show its result, unless the visitor is read-only."""
        if await permission.permits(label):
            await self._results.report(label, action, self._lines.set_content)

    async def run(self, commands: Sequence[Command]) -> None:
        """Run commands concurrently. A command that fails does not stop the others."""
        if not commands or not await permission.permits(commands[0].text):
            return
        limit = asyncio.Semaphore(MAX_CONCURRENT)

        async def run_one(command: Command) -> OperationResult:
            async with limit:
                return await command.run()

        show = self._lines.set_content
        await asyncio.gather(
            *(self._results.report(command.text, partial(run_one, command), show) for command in commands)
        )
