"""`hvc Get-ClusterGroup ...`: run one line in real PowerShell, on a node of a lab.

The first argument is PowerShell code: a cmdlet's name, or a whole line. The shell has removed the quotes from the other
arguments, so `command_line` quotes them again.
"""

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from frontends.cli.lab.pwsh import run_powershell
from frontends.cli.terminal.extras import require_extra
from frontends.cli.terminal.options import LabSelector, lab_options
from frontends.powershell import build, table
from frontends.powershell.session import session
from model.errors import Exit, Failure

_COMMANDS: Final = {
    "get cluster": "Get-Cluster",
    "get node": "Get-ClusterNode",
    "get group": "Get-ClusterGroup",
    "get vm": "Get-VM",
    "get resource": "Get-ClusterResource",
    "get resourcedependency": "Get-ClusterResourceDependency",
    "get ownernode": "Get-ClusterOwnerNode",
    "get network": "Get-ClusterNetwork",
    "get networkinterface": "Get-ClusterNetworkInterface",
    "get faultdomain": "Get-ClusterFaultDomain",
    "get affinityrule": "Get-ClusterAffinityRule",
    "get groupset": "Get-ClusterGroupSet Get-ClusterGroupSetDependency",
    "get volume": "Get-ClusterSharedVolume",
    "get volume --per-node": "Get-ClusterSharedVolumeState",
    "get disk --addable": "Get-ClusterAvailableDisk",
    "get quorum": "Get-ClusterQuorum",
    "get checkpoint": "Get-VMSnapshot",
    "get log": "Get-ClusterLog",
    "get event": "Get-WinEvent Get-EventLog",
    "cluster test": "Test-Cluster",
    "start": "Start-ClusterNode",
    "stop": "Stop-ClusterNode",
    "drain": "Suspend-ClusterNode",
    "resume": "Resume-ClusterNode",
    "online": "Start-ClusterGroup Start-ClusterResource",
    "offline": "Stop-ClusterGroup Stop-ClusterResource",
    "power": "Start-VM Stop-VM Save-VM Suspend-VM Restart-VM Remove-VMSavedState",
    "move": "Move-ClusterGroup Move-ClusterVirtualMachineRole Move-VM",
    "volume move": "Move-ClusterSharedVolume",
    "break resource": "Test-ClusterResourceFailure",
    "add node": "Add-ClusterNode",
    "add vm": "New-VM",
    "vm cluster": "Add-ClusterVirtualMachineRole",
    "add device": "Add-VMHardDiskDrive Add-VMDvdDrive Add-VMNetworkAdapter",
    "add group": "Add-ClusterFileServerRole Add-ClusterGenericServiceRole Add-ClusterServerRole",
    "add resource": "Add-ClusterResource",
    "set resource": "Set-ClusterResourceDependency Add-ClusterResourceDependency Remove-ClusterResourceDependency",
    "add disk": "Add-ClusterDisk",
    "add volume": "Add-ClusterSharedVolume",
    "remove node": "Remove-ClusterNode",
    "node clear": "Clear-ClusterNode",
    "remove vm": "Remove-VM",
    "vm uncluster": "Remove-ClusterGroup",
    "remove device": "Remove-VMHardDiskDrive Remove-VMDvdDrive Remove-VMNetworkAdapter",
    "remove disk": "Remove-ClusterResource",
    "volume redirect": "Suspend-ClusterResource Resume-ClusterResource",
    "remove volume": "Remove-ClusterSharedVolume",
    "remove reservation": "Clear-ClusterDiskReservation",
    "remove affinityrule": "Remove-ClusterAffinityRule",
    "remove groupset": "Remove-ClusterGroupSet",
    "set group": "Set-ClusterOwnerNode",
    "set quorum": "Set-ClusterQuorum",
    "set affinityrule": """New-ClusterAffinityRule Set-ClusterAffinityRule Add-ClusterGroupToAffinityRule
        Remove-ClusterGroupFromAffinityRule""",
    "set groupset": """New-ClusterGroupSet Set-ClusterGroupSet Add-ClusterGroupToSet Remove-ClusterGroupFromSet
        Add-ClusterGroupSetDependency Remove-ClusterGroupSetDependency""",
    "set vm": """Set-VM Set-VMMemory Set-VMProcessor Set-VMFirmware Set-VMBios Set-VMHardDiskDrive Set-VMDvdDrive
        Set-VMNetworkAdapter Set-VMNetworkAdapterVlan Connect-VMNetworkAdapter Disconnect-VMNetworkAdapter""",
    "add switch": "New-VMSwitch",
    "remove switch": "Remove-VMSwitch",
    "add checkpoint": "Checkpoint-VM",
    "get vhd": "Get-VHD",
    "add vhd": "New-VHD",
    "vhd grow": "Resize-VHD",
    "vm export": "Export-VM",
    "vm import": "Import-VM",
    "vm register": "Import-VM",
    "vm rename": "Rename-VM",
    "checkpoint rename": "Rename-VMSnapshot",
    "checkpoint export": "Export-VMSnapshot",
    "remove checkpoint": "Remove-VMSnapshot",
    "checkpoint restore": "Restore-VMSnapshot",
    "volume resume": "Resume-VM",
    "vm move-storage": "Move-VMStorage",
}
EQUIVALENTS: Final = {cmdlet: command for command, cmdlets in _COMMANDS.items() for cmdlet in cmdlets.split()}
"""For each cmdlet that has one, the `hvc` command that does the same without PowerShell."""

_NAME: Final = re.compile(r"\(*([A-Za-z]+-[A-Za-z]\w*)(?![\w.-])")
_PARAMETER: Final = re.compile(r"(-[A-Za-z]\w*)(?::(.*))?", re.DOTALL)
_CONSTANT: Final = re.compile(r"\$(true|false|null)|-?[0-9]+(\.[0-9]+)?([kmgtp]b)?", re.IGNORECASE)
_QUOTE: Final = re.compile("['\u2018-\u201b]")
"""PowerShell also ends a string at a typographic quote."""
_SCRIPT: Final = (
    "$ErrorActionPreference = 'Stop'; . { try { Invoke-Expression LINE } catch { $hvcError = $_ } } | Out-Default; "
    "if ($hvcError) { throw $hvcError }; exit [int](-not $hvcSucceeded)"
)
"""Runs LINE until its first error. With `pwsh -Command LINE`, the exit status would reflect only the last statement, an
unclosed brace or quote would print no message, and an error would discard the rows of a table that is not yet printed.
"""


def names() -> dict[str, str]:
    """Map the name and each alias of every cmdlet in the modules to the cmdlet's name."""
    return {
        spelling: name
        for module in table.read_modules(build.SOURCES)
        for name, entry in module.section("cmdlets").items()
        for spelling in (name, *entry.get("aliases", "").split())
    }


def first_cmdlet(code: str) -> str | None:
    """Return the cmdlet that `code` starts with, or None.

    A name in lower case must be in the modules, so that a mistyped `hvc` command never starts a program of that name.
    """
    match = _NAME.match(code)
    if match is None:
        return None
    known = {spelling.lower(): name for spelling, name in names().items()}
    return known.get(match[1].lower(), match[1] if match[1][0].isupper() else None)


def command_line(code: str, arguments: Sequence[str]) -> str:
    """Return `code` followed by `arguments` in PowerShell's syntax. Raises Failure."""
    words = [code]
    for argument in arguments:
        parameter = _PARAMETER.fullmatch(argument)
        if argument.startswith("--"):
            remedy = "a cmdlet's parameters have one dash; add --help to list them"
            raise Failure(Exit.USAGE, f"a cmdlet has no option {argument}", remedy)
        if parameter is None:
            words.append(_value(argument))
        elif parameter[2] is None:
            words.append(argument)
        elif parameter[2]:
            words.append(f"{parameter[1]}:{_value(parameter[2])}")
        else:
            remedy = f"the shell expands $false and $true, so use single quotes: '{argument}$false'"
            raise Failure(Exit.USAGE, f"{argument} has no value", remedy)
    return " ".join(words)


def _value(text: str) -> str:
    """Return a constant, a literal string or a list of them. A final comma joins the next argument to the list."""
    if "," in text:
        return ",".join(item and _value(item) for item in map(str.strip, text.split(",")))
    return text if _CONSTANT.fullmatch(text) else _literal(text)


def _literal(text: str) -> str:
    return "'" + _QUOTE.sub(r"\g<0>\g<0>", text) + "'"


def run(cmdlet: str, arguments: Sequence[str]) -> int:
    """Run a line that starts with `cmdlet`, or show that cmdlet's help. Return PowerShell's exit status.

    Raises Failure if PowerShell or the lab is missing.
    """
    try:
        build.find_powershell()
        require_extra("api")
    except Failure as error:
        if cmdlet not in EQUIVALENTS:
            raise
        remedy = f"{error.remedy}\n  -> or use `hvc {EQUIVALENTS[cmdlet]}` instead of {cmdlet}"
        raise error.reworded(error.text, remedy) from None
    if {"--help", "-h", "-?"} & set(arguments):
        return _show_help(cmdlet)
    options, rest = _split_lab_options(arguments[1:])
    with _run_line.make_context(f"hvc {cmdlet}", [*options, "--", command_line(arguments[0], rest)]) as context:
        return int(_run_line.invoke(context))


def _split_lab_options(arguments: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the options that select the lab, and the other arguments. Click would read -LogName as `-L ogName`."""
    known = {name: param for param in _run_line.params if isinstance(param, click.Option) for name in param.opts}
    options, rest, remaining = [], [], iter(arguments)
    for argument in remaining:
        name, equals, _ = argument.partition("=")
        if name not in known:
            rest.append(argument)
        elif equals or known[name].is_flag:
            options.append(argument)
        elif value := next(remaining, ""):
            options += [argument, value]
        else:
            raise Failure(Exit.USAGE, f"{name} needs a value", "see `hvc status --help`")
    return options, rest


@click.command()
@click.argument("line")
@lab_options
def _run_line(line: str, selector: LabSelector) -> int:
    prompts = [] if os.isatty(0) else ["-NonInteractive"]
    arguments = (*prompts, "-Command", _SCRIPT.replace("LINE", _literal(f"{line}; $hvcSucceeded = $?")))
    return run_powershell(arguments, selector, node=os.environ.get("HVC_NODE"), api=None, drives=None)


def _show_help(cmdlet: str) -> int:
    """Run Get-Help, which needs the modules but no lab."""
    with tempfile.TemporaryDirectory(prefix="hvcluster-") as drives:
        prepared = session("", "localhost", Path(drives))
        code = f"$null = Get-Command {cmdlet} -ErrorAction Stop; Get-Help {cmdlet} -Detailed"
        argv = [*prepared.argv, "-NoProfile", "-NonInteractive", "-Command", code]
        plain = {} if sys.stdout.isatty() else {"NO_COLOR": "1"}
        return subprocess.run(argv, env=prepared.environment | plain, check=False).returncode
