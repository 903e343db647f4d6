"""`hvc`: the command line.

Commands are found by name and imported only when called, so that each answers at once. Results go to standard output,
progress and errors to standard error. Every failure has the exit status that `errors.Exit` gives it.
"""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import click

from orchestrator import safe_output
from orchestrator.errors import Exit, Failure
from runtime.process import python_child

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

COMMANDS: Final[dict[str, tuple[str, str, str]]] = {
    "new": ("lab.setup", "new", "Write a commented lab file."),
    "check": ("lab.setup", "check", "Check a lab or scenario file and start nothing."),
    "up": ("lab.setup", "up", "Start a lab and wait until it is healthy."),
    "down": ("lab.setup", "down", "End a lab, wherever it was started from."),
    "labs": ("lab.setup", "labs", "List the labs of this machine."),
    "status": ("cluster.status", "status", "Nodes, groups, resources, reservations, votes."),
    "watch": ("cluster.status", "watch", "The same, live."),
    "get": ("cluster.get", "get", "Nodes, groups, resources, quorum, networks, logs, events: one kind of thing."),
    "why": ("cluster.logs", "why", "Why a group is where it is: the chain of facts behind it."),
    "test": ("lab.validate", "test", "Validate a running lab (Test-Cluster)."),
    "log": ("cluster.status", "log", "The cluster log of all nodes, merged by time."),
    "journal": ("cluster.status", "journal", "What the array was told, from its own journal."),
    "kill": ("lab.faults", "kill", "Kill a process (SIGKILL)."),
    "start": ("lab.faults", "start", "Start a dead process again."),
    "break": ("lab.faults", "break_", "Break a VM: crash, hang, or for good on its disk."),
    "fail": ("cluster.groups", "fail", "Have a resource of a role fail, for its policies to act."),
    "freeze": ("lab.faults", "freeze", "Freeze a process (SIGSTOP)."),
    "thaw": ("lab.faults", "thaw", "Let a frozen process go on (SIGCONT)."),
    "stop": ("lab.faults", "stop", "Stop a node politely: its VMs move first."),
    "shutdown": ("lab.faults", "shutdown", "Shut a host down: its VMs move first, or are saved."),
    "wipe": ("lab.faults", "wipe", "Empty a dead node's disk."),
    "cut": ("lab.faults", "cut", "Cut a node from buses, peers or the array."),
    "heal": ("lab.faults", "heal", "Heal what was cut."),
    "bus": ("lab.faults", "bus", "Kill or start a heartbeat network."),
    "san": ("lab.san", "san", "Look at the array: LUNs, sessions, reservations; kill or start it."),
    "move-csv": ("cluster.groups", "move_csv", "Let another node coordinate a shared volume."),
    "move": ("cluster.groups", "move", "Move a VM to another node: live, quick, or so that it boots there."),
    "cancel-move": ("cluster.groups", "cancel_move", "End a live migration; the VM stays where it is."),
    "add": ("cluster.nodes", "add", "Add a node to the cluster."),
    "remove": ("cluster.nodes", "remove", "Evict a node, or remove an affinity rule."),
    "clear": ("cluster.nodes", "clear", "Clear an evicted node of its cluster configuration."),
    "set": ("cluster.settings", "set_", "Change a VM's policy, properties, votes or quorum."),
    "online": ("cluster.groups", "online", "Bring a VM, group or resource online that was taken offline."),
    "offline": ("cluster.groups", "offline", "Take a VM (saved, usually), group or resource offline, and keep it so."),
    "pause": ("cluster.groups", "pause", "Let a node take no more VMs."),
    "resume": ("cluster.groups", "resume", "Let a paused node take VMs again."),
    "update": ("cluster.settings", "update", "Drain, restart and resume every node in turn."),
    "backup": ("cluster.settings", "backup", "Write the settings of a running cluster to a file."),
    "restore": ("cluster.settings", "restore", "Put the settings of a backup back, on every node."),
    "checkpoint": ("cluster.disks", "checkpoint", "Write a VM to one file, from which any lab can restore it."),
    "restore-vm": ("cluster.disks", "restore_vm", "Put a VM back to what a file has of it (restore vm)."),
    "vhd": ("cluster.disks", "vhd", "Virtual disks of VMs: to files and from files, fixed VHDs."),
    "probe": ("cluster.groups", "probe", "Measure a client's downtime and verify its records."),
    "console": ("lab.console", "console", "See a lab in the browser, and break it there; HTTP API."),
    "serve": ("lab.serve", "serve", "Run a lab for a program, with its HTTP API, until the program ends."),
    "demo": ("lab.demo", "demo", "Failures of hosts, VMs and what is in them, told as they happen."),
    "run": ("lab.run", "run", "Run scenario files on real processes, or in containers."),
    "sim": ("lab.sim", "sim", "Run a cluster in the deterministic simulator."),
    "study": ("lab.sim", "study", "Compare clusters: every fault, and virtual years."),
    "compose": ("lab.compose", "compose", "Helpers for the compose project."),
    "completion": ("completion", "completion", "Let a shell complete commands."),
    "explain": ("lab.explain", "explain", "Tell what happened to a real Windows cluster, from its logs."),
    "version": ("lab.setup", "version", "Show the version."),
}

EPILOG: Final = """\b
Examples:
  hvc demo                      a failover, told as it happens
  hvc new lab && hvc up         a lab of your own
  hvc kill HyperV-1             and watch with: hvc watch
  hvc status --json | jq .groups
  hvc why D1                    and why it is there

\b
Cmdlets of the product are commands as well, and so are verbs with a noun:
  hvc Get-ClusterNode; hvc Move-ClusterGroup D1 -Node HyperV-2
  hvc move group D1 --node HyperV-2; hvc suspend node HyperV-2; hvc stop group D1

\b
Exit status: 0 done; 1 something promised did not hold; 2 usage; 3 no such lab, node or VM; 4 refused;
5 not done in time; 6 lab or scenario file invalid; 7 port busy; 8 nobody answers; 130 interrupted.
"""


class Lazy(click.Group):
    """A group whose commands are modules imported on demand."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        entry = COMMANDS.get(cmd_name)
        if entry is None:
            return None
        module = importlib.import_module(f".{entry[0]}", __name__)
        command = getattr(module, entry[1])
        assert isinstance(command, click.Command)
        return command

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Commands, and cmdlets once a capital letter says that one is meant."""
        found = super().shell_complete(ctx, incomplete)
        if incomplete[:1].isupper():
            from click.shell_completion import CompletionItem

            from .cmdlets.cmdlets import CMDLETS

            found += [CompletionItem(name) for name in sorted(CMDLETS) if name.lower().startswith(incomplete.lower())]
        return found

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        if name not in COMMANDS and not name.startswith("-"):
            from model.formats.suggestions import suggest

            hint = suggest(name, COMMANDS) or "see `hvc --help`"
            raise click.UsageError(f"there is no command {name!r}; {hint}", ctx)
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl([(name, entry[2]) for name, entry in COMMANDS.items()])


@click.group(
    cls=Lazy, epilog=EPILOG, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110}
)
def cli() -> None:
    """A Hyper-V failover cluster of real processes: run it, break it on purpose, and trust the verdict."""


def main() -> None:
    """Entry point of `hvc`."""
    python_child.protect_multiprocessing()
    safe_output.install()
    sys.exit(run(sys.argv[1:]))


def run(arguments: list[str]) -> int:
    """Run one command; returns its exit status. Raises nothing a person could cause."""
    from click.exceptions import Abort, ClickException, NoArgsIsHelpError
    from click.exceptions import Exit as ClickExit

    try:
        result = _run(arguments) if _is_plain(arguments) else _translated(arguments)
        sys.stdout.flush()
    except NoArgsIsHelpError as error:
        error.show()
        return Exit.USAGE
    except ClickExit as error:
        return error.exit_code
    except ClickException as error:
        error.show()
        return Exit.USAGE
    except (Abort, KeyboardInterrupt):
        return interrupted()
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return Exit.FAILED
    except (Failure, OSError, ExceptionGroup) as error:
        return _report(error)
    return result


def interrupted() -> int:
    """Say that Ctrl-C has ended the command, and nothing after that; returns the exit status.

    Ctrl-C comes between any two steps. It may leave half an event loop behind, or a coroutine that nobody has begun,
    and Python would report each as it tidies up.
    """
    import warnings

    warnings.simplefilter("ignore", RuntimeWarning)
    sys.unraisablehook = lambda _: None
    complain("interrupted")
    return 130


def _is_plain(arguments: Sequence[str]) -> bool:
    """Whether this is a command of ours and not more: then nothing has to be loaded that knows cmdlets.

    A noun behind a verb is more, unless the verb has commands of that name.
    """
    if not arguments or arguments[0].startswith("-"):
        return True
    if arguments[0] not in COMMANDS:
        return False
    said_with_noun = len(arguments) > 1 and arguments[1].lower() in ("csv", "group", "node", "resource", "vm")
    return not said_with_noun or isinstance(command_of(arguments[:1]), click.Group)


def _translated(arguments: Sequence[str]) -> int:
    """Carry out what is said in other words."""
    from .cmdlets.aliases import heard
    from .cmdlets.calls import carry_out

    return carry_out(heard(arguments, options_of), _run, helps_of)


def _run(line: Sequence[str]) -> int:
    result = cli.main([*line], prog_name="hvc", standalone_mode=False)
    return result if isinstance(result, int) else Exit.OK


def command_of(words: Sequence[str]) -> click.Command:
    """The command that these words name; it must exist."""
    command: click.Command = cli
    for word in words:
        assert isinstance(command, click.Group), f"{word} is behind a command without others"
        found = command.get_command(click.Context(command), word)
        assert found is not None, f"there is no {word}"
        command = found
    return command


def helps_of(words: Sequence[str]) -> dict[str, str]:
    """The help of each option of the command that these words name."""
    options = [param for param in command_of(words).params if isinstance(param, click.Option)]
    return {name: param.help or "" for param in options for name in param.opts}


def options_of(words: Sequence[str]) -> dict[str, bool]:
    """The options of the command that these words name, and whether each takes a value."""
    options = [param for param in command_of(words).params if isinstance(param, click.Option)]
    return {name: not param.is_flag for param in options for name in param.opts}


def _report(error: Failure | OSError | ExceptionGroup[Exception]) -> int:
    if isinstance(error, Failure):
        complain(error.text, error.remedy)
        return error.status
    if isinstance(error, ExceptionGroup):
        inner = error.exceptions[0]
        if isinstance(inner, Failure | OSError | ExceptionGroup):
            return _report(inner)
        raise error
    complain(f"{error.filename}: {error.strerror}" if error.filename else str(error))
    return Exit.FAILED


def complain(text: str, remedy: str = "") -> None:
    """An error on standard error: what happened, then what to do."""
    lines = text.splitlines() or [""]
    click.echo(f"hvc: {lines[0]}", err=True)
    for line in lines[1:]:
        click.echo(f"  {line}", err=True)
    if remedy:
        click.echo(f"  -> {remedy}", err=True)
