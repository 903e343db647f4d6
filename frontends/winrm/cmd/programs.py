"""Chooses and runs the programs that a command line can start."""

import functools
import os
import re
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO, Final

from runtime.process import parent

from .exit_code import ExitCodeFile
from .syntax import not_emulated

_OPTIONS_WITH_VALUES: Final = (
    "executionpolicy", "ep", "inputformat", "if", "outputformat", "of", "windowstyle", "configurationname",
    "encodedcommand", "ec", "encodedarguments", "ea", "workingdirectory", "wd",
)  # fmt: skip


def base_name(program: str) -> str:
    """Return a program's name in lower case, without its folder and .exe."""
    return re.split(r"[\\/]", program)[-1].lower().removesuffix(".exe")


def command_line(program: str, arguments: Sequence[str], folder: Path, to_local: Callable[[str], Path]) -> list[str]:
    """Return how to start a program. `folder` has the session's programs. Raises Refused.

    The PATH is not searched, because Linux programs such as `find`, `sort` and `ping` are not those of Windows.
    """
    name = base_name(program)
    if name in ("powershell", "pwsh"):
        options = _powershell_arguments(arguments, "-File" if name == "pwsh" else "-Command", to_local)
        return [str((folder / "powershell").readlink()), "-NoLogo", "-NoProfile", *options]
    if name == "shutdown":
        return [str(folder / "shutdown.exe"), *arguments]
    if program.startswith("/") and os.access(program, os.X_OK):
        return [program, *arguments]
    raise not_emulated(f"The command '{program}'")


def _powershell_arguments(arguments: Sequence[str], default: str, to_local: Callable[[str], Path]) -> list[str]:
    """Translate the path after -File. `default` is the option that a first argument without a name belongs to."""
    at = 0
    while at < len(arguments) and (found := re.fullmatch(r"(?:--?|/)([a-z]+)", arguments[at].lower())):
        if "command".startswith(found[1]):
            return list(arguments)
        if "file".startswith(found[1]):
            return _powershell_file(arguments[:at], arguments[at + 1 :], to_local)
        if "version".startswith(found[1]) and default == "-Command":  # PowerShell 7 would only print its version
            raise not_emulated("Choosing a version of PowerShell")
        at += 2 if found[1] != "i" and any(name.startswith(found[1]) for name in _OPTIONS_WITH_VALUES) else 1
    if at >= len(arguments):
        return list(arguments)
    if default == "-File":
        return _powershell_file(arguments[:at], arguments[at:], to_local)
    return [*arguments[:at], "-Command", *arguments[at:]]


def _powershell_file(options: Sequence[str], rest: Sequence[str], to_local: Callable[[str], Path]) -> list[str]:
    return [*options, "-File", *(name if name == "-" else str(to_local(name)) for name in rest[:1]), *rest[1:]]


def run(argv: Sequence[str], environment: Mapping[str, str], directory: Path, streams: Sequence[BinaryIO]) -> int:
    """Run a program that cannot outlive this process, and return its exit code. Raises OSError."""
    with ExitCodeFile() as file:
        process = subprocess.Popen(
            argv,
            stdin=streams[0],
            stdout=streams[1],
            stderr=streams[2],
            cwd=directory,
            env={**environment, **file.environment},
            pass_fds=(file.descriptor,),
            preexec_fn=functools.partial(parent.tie, os.getpid()),
        )
        try:
            return file.read(process.wait())
        finally:
            process.wait()  # Ctrl-C also reaches the program, which may need time to end
