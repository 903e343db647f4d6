"""Options shared by many commands, and the selection of the lab that a command acts on."""

import json
import math
import os
import re
import shlex
import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click
from click.core import ParameterSource

from model.cluster.vocabulary import US_PER_S
from model.errors import Exit, Failure
from model.formats.suggestions import suggest
from model.formats.times import parse_seconds
from orchestrator.driver.state_home import state_home

from . import complete

if TYPE_CHECKING:
    from orchestrator.driver.compose_projects import ListedProject
    from orchestrator.driver.driver import Driver
    from orchestrator.driver.state import LabDir
    from orchestrator.observe.observer import Observer
    from orchestrator.operate.done import OperationResult


_COMMAND: Final = re.compile(
    "`(hvc (?![^`]*--help|vhd (?:build|check|create|inspect)|lun (?:check|extract|ls)|security issue)"
    "(?:get|add|set|remove|vm|checkpoint|vhd|volume|lun|node|cluster|settings|security"
    "|status|why|wait|log|probe|connect|down|chaos|kill|start|freeze|thaw|cut|degrade|heal|break|guests|wipe"
    r"|move|online|offline|power|drain|resume|stop|update)\b[^`]*)`"
)
"""Matches the `hvc` commands that act on a single lab, so that they can be found in a remedy."""
_LAB_OPTION: Final = re.compile(r" (?:-L|--lab) ")
_JSON_KEYS: Final = f"{__name__}.json"


class FiniteRange(click.FloatRange):
    """A FloatRange that also rejects infinity and NaN. NaN would otherwise pass every range check."""

    name = "number"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        number = super().convert(value, param, ctx)
        if not math.isfinite(number):
            self.fail(f"{value} is not a finite number", param, ctx)
        return number


class Duration(FiniteRange):
    """A time such as 200ms, 30s or 5min, in seconds. A number without a unit means seconds."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        seconds = parse_seconds(value) if isinstance(value, str) else None
        return super().convert(value if seconds is None else seconds, param, ctx)


POSITIVE: Final = FiniteRange(min=0, min_open=True)
"""A positive number, for an option that has its unit in its name."""
TIME: Final = Duration(min=0, min_open=True)
HEALTHY_TIMEOUT_S: Final = 60.0
timeout_option = click.option(
    "--timeout",
    type=TIME,
    help=f"How long to wait. Default: {HEALTHY_TIMEOUT_S:g}s or two detection times if that is longer, plus the "
    "longest `boot_s` of the readiness probes, plus GroupDependencyTimeout if group sets have a start order.",
)
WAIT: Final = click.option(
    "--wait",
    "wait_s",
    type=Duration(min=0, max=1e9),
    help="Exit with status 5 if the operation still continues after this time; 0 returns as soon as it starts. "
    "Default: no limit.",
)


@dataclass(frozen=True)
class LabSelector:
    """The options that select a lab: `--lab`, `--state`, `--compose` and `--project`."""

    lab: str | None
    state: Path | None
    compose: bool
    project: str

    @cached_property
    def implied_projects(self) -> list[ListedProject]:
        """The running projects of this folder that the command means without `--compose`. Raises Failure.

        A local lab goes first if it runs for this folder, or if an option names it. Docker is then not asked.
        """
        from orchestrator.driver.folder_labs import owner_of, project_folder, selectable
        from orchestrator.driver.state import labs

        is_decided = self.compose or self.state or os.environ.get("HVC_COMPOSE") or os.environ.get("HVC_INSIDE")
        if is_decided or (folder := project_folder()) is None:
            return []
        known = labs(self.home())
        if self.lab is not None and self.lab.lower().partition("/")[0] in (lab.name.lower() for lab in known):
            return []
        if any(lab.is_started and owner_of(lab) and _alive(lab) for lab in selectable(known, Path(), folder)):
            return []
        from orchestrator.driver.compose_projects import running_in

        name = self.project or os.environ.get("COMPOSE_PROJECT_NAME", "")  # which `docker compose` would act on
        return [
            project for project in running_in(folder) if project.has_cluster(self.lab) and name in ("", project.name)
        ]

    @property
    def uses_compose(self) -> bool:
        """Whether the lab is a compose project that this process sees from outside. Raises Failure."""
        return self.compose or bool(self.implied_projects)

    @property
    def is_local(self) -> bool:
        """Whether the lab consists of local processes, and so has a `directory`."""
        return not self.uses_compose and not os.environ.get("HVC_INSIDE")

    def home(self) -> Path:
        """Return the directory in which labs store their state."""
        return self.state or state_home()

    def directory(self, stopped: bool = False) -> LabDir:
        """Return the selected lab's directory. If `stopped` is set, consider stopped labs too.

        Raises Failure if no lab or several labs match.
        """
        from orchestrator.driver.folder_labs import owner_of, project_folder, selectable
        from orchestrator.driver.state import labs

        known = labs(self.home())
        if self.lab is not None:
            return _named(self.lab, [*known, *(nested for hosts in known for nested in hosts.nested_dirs())], stopped)
        here = selectable(known, Path(), None if self.state else project_folder())
        running = [directory for directory in here if directory.is_started]
        candidates = [directory for directory in running if _alive(directory)] or running or (here if stopped else [])
        elsewhere = [directory for directory in known if directory not in here and (stopped or directory.is_started)]
        if elsewhere and not candidates:
            lines = ["no lab is running for this folder"]
            lines += [f"lab {lab.name!r} belongs to {owner_of(lab) or 'another command'}" for lab in elsewhere]
            remedy = "start this folder's lab with `hvc up`; or choose another with --lab NAME"
            raise Failure(Exit.NOT_FOUND, "\n".join(lines), f"{remedy}; for a lab in containers, add --compose")
        if not candidates:
            remedy = "start one with `hvc up`, or watch a demo with `hvc demo`; for a lab in containers, add --compose"
            raise Failure(Exit.NOT_FOUND, "no lab is running", remedy)
        if len(candidates) > 1:
            names = [directory.name for directory in candidates]
            state = "are running" if running else "are stopped"
            raise Failure(Exit.USAGE, f"several labs {state}: {', '.join(names)}", "choose one with --lab NAME")
        return candidates[0]

    def options(self, named: bool = False) -> str:
        """Return the options that select this lab in another command, with a leading space, or "".

        Set `named` if the other command already has `--lab`; that option is then omitted.
        """
        arguments = ["--compose"] if self.compose else []
        arguments += ["--project", self.project] if self.compose and self.project else []
        arguments += ["--lab", self.lab] if self.lab is not None and not named else []
        arguments += ["--state", str(self.state)] if self.state is not None else []
        return f" {shlex.join(arguments)}" if arguments else ""

    def variables(self) -> dict[str, str]:
        """Return the environment variables that select this lab in another command, in any folder. Raises Failure."""
        variables = {"HVC_COMPOSE": "1", "HVC_PROJECT": self.project_name()} if self.uses_compose else {}
        if self.lab is not None:
            variables["HVC_LAB"] = self.lab
        elif self.is_local:
            variables["HVC_LAB"] = self.directory().name
        if self.state is not None:
            variables["HVC_STATE"] = str(self.state.absolute())
        return variables

    def qualify(self, remedy: str, prefix: str = "") -> str:
        """Add this lab's options to the commands in a remedy, so that they can be run as printed.

        `prefix` is prepended to each command; it is needed when `hvc` runs in a container.
        """

        def qualified(match: re.Match[str]) -> str:
            command = match[1]
            if " --compose" in command and " --project " in command:
                return match[0]
            return f"`{prefix}{command}{self.options(_LAB_OPTION.search(command) is not None)}`"

        return _COMMAND.sub(qualified, remedy)

    def driver(self) -> Driver:
        """Return the selected lab's driver. Raises Failure if no lab or several labs match."""
        if not self.is_local:
            return self._in_containers()
        directory = self.directory()
        if directory.hosts is None:
            from orchestrator.driver.local import Local

            return Local(directory)
        from orchestrator.operate.nested.drivers import LocalNestedDriver

        return LocalNestedDriver(directory)

    def project_name(self) -> str:
        """Return the selected compose project. Raises Failure if no project or several match."""
        from orchestrator.driver import compose_projects

        if self.project:
            return self.project
        if implied := self.implied_projects:
            return compose_projects.choose(implied, self.lab, implied[0].compose_file.parent.resolve())
        return compose_projects.choose(compose_projects.listed(), self.lab, Path.cwd())

    def _in_containers(self) -> Driver:
        from orchestrator.driver import in_container
        from orchestrator.driver.compose import Compose
        from orchestrator.operate.nested.drivers import nested_drivers

        hosts: Driver
        if self.uses_compose:
            hosts = Compose(self.project_name())
        else:
            hosts = in_container.driver(Path(os.environ["HVC_INSIDE"]), self.project)
        if self.lab is None:
            return hosts
        clusters = [hosts, *nested_drivers(hosts)]
        for cluster in clusters:
            name = cluster.initial_definition.name
            if self.lab.lower() in (name.lower(), f"{hosts.definition.name}/{name}".lower()):
                return cluster
        names = ", ".join(cluster.initial_definition.name for cluster in clusters)
        raise Failure(Exit.NOT_FOUND, f"the project has no cluster {self.lab!r}", f"choose from: {names}")


def _named(name: str, known: list[LabDir], stopped: bool) -> LabDir:
    """Return the lab called `name` or `LAB/NAME`. Raises Failure if there is none or the name is ambiguous.

    Guest clusters of different labs may share a name; a running one is preferred. A host lab takes precedence over a
    guest cluster, because only the guest cluster can also be addressed as `LAB/NAME`.
    """
    found = [lab for lab in known if name.lower() in (lab.name.lower(), lab.title.lower())]
    if not found:
        hint = f"known labs: {', '.join(lab.title for lab in known)}" if known else "start one with `hvc up`"
        remedy = suggest(name, [lab.name for lab in known]) or f"{hint}; for a lab in containers, add --compose"
        raise Failure(Exit.NOT_FOUND, f"there is no lab {name!r}", remedy)
    hosts = [lab for lab in found if lab.hosts is None]
    if len(hosts) > 1:  # earlier versions allowed names that differ only by case
        found = [host for host in hosts if host.name == name]
        if not found:
            names = ", ".join(host.name for host in hosts)
            raise Failure(Exit.USAGE, f"several labs match {name!r}", f"write the exact name: {names}")
    elif hosts and stopped:
        return hosts[0]
    running = [] if stopped else [lab for lab in found if lab.is_started]
    candidates = [lab for lab in running if _alive(lab.hosts or lab)] or running or found
    if len(candidates) > 1 and candidates[0].hosts is not None:
        titles = ", ".join(candidate.title for candidate in candidates)
        raise Failure(Exit.USAGE, f"more than one guest cluster is named {name!r}", f"choose one with --lab: {titles}")
    return candidates[0]


def _alive(directory: LabDir) -> bool:
    from orchestrator.driver.state import ProcessState, Unreadable, process_state

    try:
        runtime = directory.load()
    except Unreadable:
        return True
    return runtime is not None and any(
        process_state(p, runtime.boot) is not ProcessState.DEAD for p in runtime.processes
    )


def names_project() -> bool:
    """Return True if the command line has `--project`, outside a container. It then cannot mean a local lab."""
    source = click.get_current_context().get_parameter_source("project")
    return source is ParameterSource.COMMANDLINE and not os.environ.get("HVC_INSIDE")


def lab_options[F: Callable[..., Any]](command: F) -> F:
    """Add `--lab`, `--state`, `--compose` and `--project` to a command, and pass them to it as `selector`.

    The command's waits are reported on standard error.
    """

    def wrapper(*args: Any, lab: str | None, state: Path | None, compose: bool, project: str, **kwargs: Any) -> Any:
        from orchestrator.waiting import reporting

        selector = LabSelector(lab, state, compose or names_project(), project)
        try:
            with reporting(progress):
                return command(*args, selector=selector, **kwargs)
        except Failure as error:
            raise error.reworded(selector.qualify(error.text), selector.qualify(error.remedy)) from None

    wrapper.__name__ = command.__name__
    wrapper.__doc__ = command.__doc__
    wrapper.__click_params__ = list(getattr(command, "__click_params__", []))  # type: ignore[attr-defined]
    for option in (
        click.option("--project", default="", envvar="HVC_PROJECT", help="The compose project, if there are several."),
        click.option(
            "--compose",
            is_flag=True,
            envvar="HVC_COMPOSE",
            help="Act on a lab in containers. Implied if this folder runs only that.",
        ),
        state_option,
        click.option(
            "-L",
            "--lab",
            metavar="NAME",
            envvar="HVC_LAB",
            shell_complete=complete.labs,
            help="The lab to use instead of this folder's; LAB/NAME for a guest cluster.",
        ),
    ):
        wrapper = option(wrapper)
    return wrapper  # type: ignore[return-value]


def current_driver(selector: LabSelector) -> Driver:
    """Return the selected lab's driver, with the current VMs in its `definition`. Call it outside an event loop."""
    import asyncio

    from orchestrator.observe.observer import refresh_layout

    driver = selector.driver()
    asyncio.run(refresh_layout(driver))
    return driver


async def timeout_or_default(timeout_s: float | None, driver: Driver) -> float:
    """Return the seconds that the value of `timeout_option` stands for."""
    from orchestrator.observe.readiness import boot_allowance_s

    if timeout_s:
        return timeout_s
    timing = driver.definition.timing()
    # After a start, the nodes wait for a detection time before they elect a leader.
    forming_s = 2 * timing.shortest_detection / US_PER_S
    has_start_order = any(group_set.after for group_set in driver.definition.sets)
    ordering_s = timing.group_dependency / US_PER_S if has_start_order else 0
    return max(HEALTHY_TIMEOUT_S, forming_s) + ordering_s + await boot_allowance_s(driver)


def operate(selector: LabSelector, work: Callable[[Observer], Awaitable[OperationResult]]) -> None:
    """Run an operation on the selected lab and print its result. Raises Failure if it fails."""
    print_result(selector, result_of(selector, work))


def result_of(selector: LabSelector, work: Callable[[Observer], Awaitable[OperationResult]]) -> OperationResult:
    """Run an operation on the selected lab and return its result. Raises Failure if it fails."""
    import asyncio

    from orchestrator.observe.observer import Observer
    from orchestrator.operate.vms.guest_power import reporting_power_cuts

    async def done() -> OperationResult:
        async with Observer(selector.driver()) as observer:
            return await reporting_power_cuts(observer, lambda: work(observer))

    return asyncio.run(done())


def print_result(selector: LabSelector, done: OperationResult) -> None:
    """Print an operation's result, adding this lab's options to any suggested command.

    The result is JSON if the command has `result_json_option` or `fault_json_option`, and the user gave it.
    """
    context = click.get_current_context(silent=True)
    keys = None if context is None else context.meta.get(_JSON_KEYS)
    if keys is None:
        click.echo(done.line(selector.options()))
        return
    values = {
        "message": done.text,
        "notes": done.notes,
        "hint": done.then,
        "command": done.command and f"{done.command}{selector.options()}",
        "warnings": done.warnings,
        "changed": done.changed,
    }
    click.echo(json.dumps({key: values[key] for key in keys}))


def _json_option_for[F: Callable[..., Any]](*keys: str) -> Callable[[F], F]:
    def remember(context: click.Context, _parameter: click.Parameter, given: bool) -> None:
        context.meta[_JSON_KEYS] = keys if given else None

    return click.option("--json", is_flag=True, expose_value=False, callback=remember, help="Print the result as JSON.")


def progress(text: str) -> None:
    """Print a progress message to standard error. The work continues if the terminal or the pipe's reader is gone."""
    try:
        click.echo(text, err=True)
    except OSError:
        with Path(os.devnull).open("w") as nowhere:  # Python would fail again when it flushes the stream at exit
            os.dup2(nowhere.fileno(), sys.stderr.fileno())


def _valid_project(_context: click.Context, _parameter: click.Parameter, name: str) -> str:
    if name and not re.fullmatch(r"[a-z0-9][a-z0-9_-]*", name):
        raise click.BadParameter("use lower-case letters, digits, hyphens and underscores")
    return name


project_option = click.option(
    "--project",
    default="",
    metavar="NAME",
    envvar="HVC_PROJECT",
    callback=_valid_project,
    help="The name of the compose project. Default: the cluster's name in lower case.",
)
secure_option = click.option(
    "--secure", is_flag=True, help="Give each process a certificate and use mutual TLS. HVC_SECURE=1 does the same."
)
trust_option = click.option(
    "--trust", is_flag=True, help="Allow the files to reach outside the lab, and remember what they ask for."
)


state_option = click.option(
    "--state", type=click.Path(path_type=Path), envvar="HVC_STATE", help="Directory in which labs store their state."
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
result_json_option = _json_option_for("message", "hint", "command", "warnings", "notes")
"""`--json` for a command whose only output comes from `print_result`."""
fault_json_option = _json_option_for("message", "hint", "command", "warnings", "notes", "changed")
"""The same for a fault or repair. Only their results say whether anything changed."""
