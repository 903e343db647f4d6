"""What commands share: the options that say which lab is meant, and how an operation on it is carried out."""

from __future__ import annotations

import asyncio
import math
import os
import re
import shlex
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from orchestrator.errors import Exit, Failure

if TYPE_CHECKING:
    from orchestrator.driver.driver import Driver
    from orchestrator.driver.state import LabDir
    from orchestrator.observe.observer import Observer
    from orchestrator.operate.done import Done

F = TypeVar("F", bound=Callable[..., Any])

PROJECT: Final = "hvcluster"
"""The compose project that is meant when none is named."""
_COMMAND: Final = re.compile(
    "`(hvc (?:status|get|why|wait|test|log|kill|start|freeze|thaw|stop|drain|resume|wipe|cut|heal"
    "|move|online|offline|checkpoint|restore|probe|down)[^`]*)`"
)
"""Commands in remedies that mean one lab."""
_NAMES_A_LAB: Final = re.compile(r" (?:-L|--lab) ")


class FiniteRange(click.FloatRange):
    """A FloatRange that also rejects infinity and NaN, which passes every range check."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        number = super().convert(value, param, ctx)
        if not math.isfinite(number):
            self.fail(f"{value} is not a finite number", param, ctx)
        return number


SECONDS: Final = FiniteRange(min=0, min_open=True)
"""A length of time on a command line, in seconds or milliseconds."""
WAIT: Final = click.option(
    "--wait",
    "wait_s",
    type=FiniteRange(min=0, max=1e9),
    metavar="SECONDS",
    help="Return after that, done or not; 0: as soon as it is under way. Until it is done, if left out.",
)
"""How long a command waits for what it asks the cluster for."""


@dataclass(frozen=True, slots=True)
class LabSelector:
    """What the options of a command line said."""

    lab: str | None
    state: Path | None
    compose: bool
    project: str

    def home(self) -> Path:
        """The directory under which labs keep their state."""
        from orchestrator.driver.state import state_home

        return self.state or state_home()

    def directory(self, stopped: bool = False) -> LabDir:
        """The directory of the lab that is meant; with `stopped`, also of one that does not run. Raises Failure."""
        from orchestrator.driver.state import labs

        known = labs(self.home())
        running = [directory for directory in known if directory.runs]
        if self.lab is not None:
            return _named(self.lab, [*known, *(guest for hosts in known for guest in hosts.guests())], stopped)
        meant = [directory for directory in running if _alive(directory)] or running or (known if stopped else [])
        if not meant:
            raise Failure(Exit.NOT_FOUND, "no lab is running", "start one with `hvc up`, or see one with `hvc demo`")
        if len(meant) > 1:
            names = [directory.name for directory in meant]
            state = "run" if running else "are stopped"
            raise Failure(Exit.USAGE, f"several labs {state}: {', '.join(names)}", "choose one with --lab NAME")
        return meant[0]

    def options(self, named: bool = False) -> str:
        """What another command line needs to reach the same lab, with a space before it; usually nothing.

        `named`: it says which lab already.
        """
        words = ["--compose"] if self.compose else []
        words += ["--project", self.project] if self.compose and self.project != PROJECT else []
        words += ["--lab", self.lab] if self.lab is not None and not named else []
        words += ["--state", str(self.state)] if self.state is not None else []
        return f" {shlex.join(words)}" if words else ""

    def qualify(self, remedy: str, before: str = "") -> str:
        """A remedy whose commands reach the same lab, or the other one that they name.

        `before`: what whoever reads it has to type first, because `hvc` is elsewhere.
        """
        return _COMMAND.sub(
            lambda match: f"`{before}{match[1]}{self.options(_NAMES_A_LAB.search(match[1]) is not None)}`", remedy
        )

    def driver(self) -> Driver:
        """The driver of the lab that is meant. Raises Failure."""
        if self.compose:
            from orchestrator.driver.compose import Compose

            return Compose(self.project)
        inside = os.environ.get("HVC_INSIDE")
        if inside:
            from orchestrator.driver import compose

            return compose.driver(Path(inside), self.project)
        directory = self.directory()
        if directory.hosts is None:
            from orchestrator.driver.local import Local

            return Local(directory)
        from orchestrator.operate.guest_lab import GuestLab

        return GuestLab(directory)


def _named(name: str, known: list[LabDir], stopped: bool) -> LabDir:
    """The lab of that name. Guest clusters of several labs may share one: then the one that runs, or LAB/NAME.

    A lab of hosts goes first, as nothing else than its name says which it is. Raises Failure.
    """
    found = [each for each in known if name.lower() in (each.name.lower(), each.title.lower())]
    if not found:
        from model.formats.suggestions import suggest

        there = f"there are: {', '.join(each.title for each in known)}" if known else "start one with `hvc up`"
        remedy = suggest(name, [each.name for each in known]) or there
        raise Failure(Exit.NOT_FOUND, f"there is no lab {name!r}", remedy)
    hosts = [each for each in found if each.hosts is None]
    if len(hosts) > 1:  # earlier versions allowed names that differ only by case
        found = [each for each in hosts if each.name == name]
        if not found:
            names = ", ".join(each.name for each in hosts)
            raise Failure(Exit.USAGE, f"several labs match {name!r}", f"write the exact name: {names}")
    elif hosts and stopped:
        return hosts[0]
    running = [] if stopped else [each for each in found if each.runs]
    meant = [each for each in running if _alive(each.hosts or each)] or running or found
    if len(meant) > 1 and meant[0].hosts is not None:
        titles = ", ".join(each.title for each in meant)
        raise Failure(Exit.USAGE, f"several labs have a guest cluster {name!r}", f"choose one with --lab: {titles}")
    return meant[0]


def _alive(directory: LabDir) -> bool:
    from orchestrator.driver.state import Life, Unreadable, life

    try:
        runtime = directory.load()
    except Unreadable:
        return True
    return runtime is not None and any(life(p, runtime.boot) is not Life.DEAD for p in runtime.processes)


def lab_options(command: F) -> F:
    """Give a command `--lab`, `--state`, `--compose` and `--project`, handed over as one `choice`."""

    def wrapper(*args: Any, lab: str | None, state: Path | None, compose: bool, project: str, **kwargs: Any) -> Any:
        selector = LabSelector(lab, state, compose, project)
        try:
            return command(*args, selector=selector, **kwargs)
        except Failure as error:
            raise Failure(error.status, error.text, selector.qualify(error.remedy)) from None

    wrapper.__name__ = command.__name__
    wrapper.__doc__ = command.__doc__
    wrapper.__click_params__ = list(getattr(command, "__click_params__", []))  # type: ignore[attr-defined]
    for option in (
        click.option("--project", default=PROJECT, envvar="HVC_PROJECT", help=f"Compose project; default {PROJECT}."),
        click.option("--compose", is_flag=True, envvar="HVC_COMPOSE", help="The lab is a compose project."),
        state_option,
        click.option(
            "-L",
            "--lab",
            metavar="NAME",
            envvar="HVC_LAB",
            help="Which lab, when several run; LAB/NAME for a guest cluster.",
        ),
    ):
        wrapper = option(wrapper)
    return wrapper  # type: ignore[return-value]


def operate(selector: LabSelector, work: Callable[[Observer], Awaitable[Done]]) -> None:
    """Do what `work` does with the observer of the lab. Raises Failure."""
    from orchestrator.observe.observer import Observer

    async def done() -> Done:
        async with Observer(selector.driver()) as observer:
            return await work(observer)

    print_result(selector, asyncio.run(done()))


def print_result(selector: LabSelector, done: Done) -> None:
    """Print what was done; the command that is named next reaches the same lab."""
    click.echo(done.line(selector.options()))


def progress(text: str) -> None:
    """A step of something that takes a while, on standard error."""
    click.echo(text, err=True)


trust_option = click.option(
    "--trust", is_flag=True, help="Allow the commands, outside paths and addresses that `hvc check` lists."
)


state_option = click.option(
    "--state", type=click.Path(path_type=Path), envvar="HVC_STATE", help="Directory in which labs store their state."
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
