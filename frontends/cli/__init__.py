"""The `hvc` command line.

Only the module of the command that runs is imported, and it imports gRPC, the simulator and other heavy code inside the
functions that need it, so startup stays fast. Results go to standard output; progress and errors go to standard error.
`errors.Exit` defines the exit statuses.
"""

import json
import os
import sys
import warnings
from collections.abc import Sequence
from itertools import chain, pairwise
from pkgutil import resolve_name
from typing import Final

import click
from click.exceptions import Abort, ClickException, NoArgsIsHelpError
from click.exceptions import Exit as ClickExit
from click.shell_completion import CompletionItem

from model.errors import Exit, Failure
from orchestrator import safe_output

from . import windows
from .grammar import in_documented_form, remedy_for_first_word
from .terminal.groups import SuggestingGroup

SECTIONS: Final[dict[str, tuple[str, ...]]] = {
    "Lab": (
        "lab.demo:demo", "lab.lab_files:new", "lab.lab_files:check", "lab.setup:up", "lab.setup:down",
        "lab.listing:labs", "lab.console:console", "lab.security:security",
    ),
    "Inspect": (
        "cluster.status:status", "cluster.get:get", "cluster.logs:log", "cluster.why:why", "cluster.status:wait",
        "cluster.connect:connect", "cluster.execute:exec_", "cluster.probe:probe",
    ),
    "Break and repair": (
        "lab.faults:kill", "lab.faults:start", "lab.faults:freeze", "lab.faults:thaw", "lab.faults:cut",
        "lab.faults:degrade", "lab.faults:heal", "lab.faults:break_", "lab.faults:guests",
        "lab.faults:wipe", "lab.chaos:chaos",
    ),
    "Operate": (
        "cluster.groups:move", "cluster.groups:online", "cluster.groups:offline", "cluster.groups:power",
        "cluster.nodes:drain", "cluster.nodes:resume", "cluster.nodes:stop", "cluster.nodes:update",
        "cluster.nodes:add", "cluster.settings:set_", "cluster.nodes:remove", "lab.pwsh:pwsh",
    ),
    "Other actions, by object": (
        "cluster.vm:vm", "cluster.checkpoints:checkpoint", "cluster.vhd:vhd", "cluster.volumes:volume",
        "cluster.volumes:lun", "cluster.nodes:node", "lab.validate:cluster", "cluster.settings:settings",
    ),
    "Analyse": (
        "lab.assess:assess", "lab.scenarios:run", "sim:sim", "lab.explain:explain", "lab.importer:import_",
    ),
}  # fmt: skip
"""The commands that `hvc --help` lists, by heading, as "module:function". A module is imported when it is needed."""
UNLISTED: Final = ("completion:completion", "lab.serve:serve", "lab.compose:compose")


def _name(source: str) -> str:
    return source.partition(":")[2].rstrip("_")


_SOURCES: Final = {_name(source): source for source in chain(*SECTIONS.values(), UNLISTED)}

EPILOG: Final = """\b
Examples:
  hvc demo                 watch a VM fail over
  hvc new lab && hvc up    start your own lab
  hvc kill HyperV-1        kill a host
  hvc why D1               explain where the VM went, and why

get, add, set and remove take a kind of object, as in `hvc get volume`; `hvc get --help` lists the kinds.

\b
A line that starts with a cmdlet runs in PowerShell 7, if that is installed:
  hvc Move-ClusterGroup D1 -Node HyperV-2
  hvc 'Get-ClusterNode | Where-Object State -ne Up'

\b
More:
  hvc help COMMAND         show help for a command or cmdlet
  hvc completion SHELL     print a shell completion script
  hvc serve FILE           run a lab and its HTTP API for another program

Exit status: 0 success; 1 a check failed; 2 usage error; 3 not found; 4 refused; 5 timed out; 6 invalid lab or scenario
file; 7 port in use; 8 unreachable; 9 inconclusive; 130 interrupted.
"""


def _is_available(name: str) -> bool:
    return not windows.IS_WINDOWS or name in windows.OFFLINE_COMMANDS


def load(source: str) -> click.Command:
    """Import and return a command of `SECTIONS` or `UNLISTED`."""
    command: click.Command = resolve_name(f"{__name__}.{source}")
    return command


class _RootGroup(SuggestingGroup):
    def list_commands(self, ctx: click.Context) -> list[str]:
        return [*filter(_is_available, _SOURCES), *self.commands]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in _SOURCES:
            return super().get_command(ctx, cmd_name)
        return load(_SOURCES[cmd_name]) if _is_available(cmd_name) else windows.refusing_command(cmd_name)

    def hint(self, ctx: click.Context, name: str) -> str:
        return remedy_for_first_word(name) or super().hint(ctx, name)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete command names, and also cmdlet names if the word starts with a capital letter."""
        found = super().shell_complete(ctx, incomplete)
        if incomplete[:1].isupper():
            from .cmdlets import names

            found += [CompletionItem(name) for name in sorted(names()) if name.lower().startswith(incomplete.lower())]
        return found

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        for heading, sources in SECTIONS.items():
            if commands := [load(source) for source in sources if _is_available(_name(source))]:
                with formatter.section(heading):
                    formatter.write_dl(
                        [(f"{command.name:<10}", command.get_short_help_str(limit=100)) for command in commands]
                    )


@click.group(
    cls=_RootGroup,
    epilog=windows.EPILOG if windows.IS_WINDOWS else EPILOG,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
)
@click.version_option(package_name="hvcluster", message="hvc %(version)s")
def cli() -> None:
    """Run an emulated Hyper-V failover cluster, break it, and see how it recovers."""


def _complete_command(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    return [] if ctx.params.get("command") else cli.shell_complete(ctx.find_root(), incomplete)


@cli.command("help")
@click.argument("command", nargs=-1, shell_complete=_complete_command)
def help_(command: tuple[str, ...]) -> int:
    """Show help for a command or cmdlet."""
    return run([*command, "--help"])


def main() -> None:
    """Run `hvc` with the arguments of this process."""
    safe_output.install()
    sys.exit(run(sys.argv[1:]))


def run(arguments: list[str]) -> int:
    """Run a command line and return its exit status. User errors are printed, not raised."""
    try:
        result = _dispatch(arguments)
        sys.stdout.flush()
    except NoArgsIsHelpError as error:
        error.show()
        return Exit.USAGE
    except ClickExit as error:
        return error.exit_code
    except ClickException as error:
        error.show()
        return Exit.USAGE
    except Abort, KeyboardInterrupt:
        return interrupted()
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return Exit.FAILED
    except (Failure, OSError, ExceptionGroup) as error:
        return _report(error, as_json=_wants_json(arguments))
    return result


def interrupted() -> int:
    """Report Ctrl-C and return exit status 130.

    The interrupt may leave a half-closed event loop or a coroutine that never started, so this function also suppresses
    the warnings that Python would print about them on exit.
    """
    warnings.simplefilter("ignore", RuntimeWarning)
    sys.unraisablehook = lambda _: None
    _print_error("interrupted")
    return 130


def _dispatch(arguments: Sequence[str]) -> int:
    """Run a command, or a line of PowerShell that starts with a cmdlet."""
    if windows.IS_WINDOWS:
        windows.refuse_cmdlet(" ".join(arguments))
        arguments = [*windows.expand_wildcards(arguments)]
    elif arguments and "-" in arguments[0] and not arguments[0].startswith("-"):
        from . import cmdlets

        if cmdlet := cmdlets.first_cmdlet(arguments[0]):
            return cmdlets.run(cmdlet, arguments)
    result = cli.main(in_documented_form(arguments, _SOURCES), prog_name="hvc", standalone_mode=False)
    return result if isinstance(result, int) else Exit.OK


def command_of(path: Sequence[str]) -> click.Command:
    """Return the command at a path such as `("get", "node")`. The command must exist."""
    command: click.Command = cli
    for name in path:
        assert isinstance(command, click.Group), f"{name} follows a command that has no subcommands"
        found = command.get_command(click.Context(command), name)
        assert found is not None, f"unknown command {name}"
        command = found
    return command


def _wants_json(arguments: list[str]) -> bool:
    """Return True if the command line asks for JSON. What follows "--" belongs to another program."""
    own = arguments[: arguments.index("--")] if "--" in arguments else arguments
    return "--json" in own or any(pair in (("-o", "json"), ("--output", "json")) for pair in pairwise(own))


def _report(error: Failure | OSError | ExceptionGroup[Exception], *, as_json: bool) -> int:
    """Print an error to standard error, and return its exit status. With `as_json`, the last line has its codes."""
    if isinstance(error, ExceptionGroup):
        inner = error.exceptions[0]
        if isinstance(inner, Failure | OSError | ExceptionGroup):
            return _report(inner, as_json=as_json)
        raise error
    if isinstance(error, OSError):
        error = Failure(Exit.FAILED, f"{error.filename}: {error.strerror}" if error.filename else str(error))
    _print_error(error.text, error.remedy)
    if as_json:
        document = {"code": error.reported_code, "notes": error.notes, "detail": error.text, "remedy": error.remedy}
        click.echo(json.dumps(document), err=True)
    return error.status


def _print_error(text: str, remedy: str = "") -> None:
    """Print an error and its remedy to standard error."""
    lines = text.splitlines() or [""]
    click.echo(f"hvc: {lines[0]}", err=True)
    for line in lines[1:]:
        click.echo(f"  {line}", err=True)
    if remedy:
        click.echo(f"  -> {remedy}", err=True)
