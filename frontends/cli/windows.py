"""What the command line does differently on Windows: it refuses to run a lab, and it expands wildcards itself."""

import glob
import os
import re
from collections.abc import Iterable, Iterator
from typing import Final

import click

from model.errors import Exit, Failure

IS_WINDOWS: Final = not hasattr(os, "fork")
"""Of the systems that hvcluster runs on, only Windows lacks `fork`. A test imitates Windows by removing it."""
OFFLINE_COMMANDS: Final = ("new", "check", "assess", "sim", "explain", "import")
"""The commands that need no lab. The module of any other command is never imported on Windows."""
EPILOG: Final = """\b
Examples:
  hvc explain *.log                         diagnose an outage from cluster logs
  hvc import cluster.json                   write lab.toml from an export
  hvc assess lab.toml --html report.html    find the failures that it does not survive
  hvc help COMMAND                          show help for a command

A lab (demo, up, kill, console, pwsh and the other commands) does not run natively on Windows. Use `docker compose up`
with Docker Desktop, or install hvcluster in WSL 2.
"""
_ROUTES: Final = "run the lab with `docker compose up` in Docker Desktop, or install hvcluster in WSL 2"
_CMDLET: Final = re.compile(r"\(*[A-Za-z]+-[A-Za-z]+(?![\w.-])")


def refuse(what: str, alternative: str = "") -> None:
    """Raise Failure (REFUSED) on Windows, with the two ways to run a lab there. Elsewhere, do nothing."""
    if IS_WINDOWS:
        remedy = f"{alternative}\n  -> or {_ROUTES}" if alternative else _ROUTES
        raise Failure(Exit.REFUSED, f"{what} does not run natively on Windows", remedy)


def refuse_cmdlet(code: str) -> None:
    """Raise Failure (REFUSED) on Windows if `code` starts with a cmdlet, which could act on real machines there."""
    if found := _CMDLET.match(code):
        refuse(f"`hvc {found[0].lstrip('(')}`")


def refusing_command(name: str) -> click.Command:
    """Return a command that takes the place of `name`, and is refused whatever its arguments are."""
    return click.Command(
        name,
        callback=lambda: refuse(f"`hvc {name}`"),
        add_help_option=False,
        hidden=True,
        context_settings={"ignore_unknown_options": True, "allow_extra_args": True},
    )


def expand_wildcards(arguments: Iterable[str]) -> Iterator[str]:
    """Replace each argument that has `*` or `?` with the matching paths, in the order of their names.

    Neither cmd.exe nor PowerShell does this for a program. Brackets are ordinary characters, as they are in cmd.exe,
    and options are left alone, so `--cluster=A*` passes a literal name. Raises Failure if nothing matches.
    """
    for argument in arguments:
        if argument in ("/?", "-?"):
            yield "--help"
        elif argument.startswith("-") or not {"*", "?"} & set(argument.removeprefix("\\\\?\\")):
            yield argument
        elif matches := glob.glob(argument.replace("[", "[[]")):
            yield from sorted(matches)
        else:
            raise Failure(Exit.NOT_FOUND, f"no file matches {argument}", "check the folder and the pattern")
