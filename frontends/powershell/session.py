"""The command line and the environment of a PowerShell session on a node."""

import functools
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from runtime.process import python_child

from .build import COMMAND_INDEX, QUIET, built

_NAMESPACES: Final = (("--mount", "--uts"), ("--mount", "--uts", "--map-current-user", "--keep-caps"))
"""Options of `unshare`: for root, and for other users."""


@dataclass(frozen=True, slots=True)
class PowerShellSession:
    """How to start PowerShell as a node. Append any arguments of `pwsh` to `argv`, such as `-File` or `-s`.

    `environment` is complete, and is all that prepares PowerShell, so any PowerShell that inherits it is on the node
    too. `wrapper` is the start of `argv`. Where the system allows namespaces, it runs any program with the node's host
    name and without the machine's own `shutdown`; elsewhere it is empty.
    """

    argv: tuple[str, ...]
    environment: dict[str, str]
    wrapper: tuple[str, ...]


def session(api: str, node: str, drives: Path, *, domain: str = "", token: str | None = None) -> PowerShellSession:
    """Return a session on `node` of the lab whose API is at `api`, such as `http://127.0.0.1:8088/api/v1`.

    `drives`/NODE becomes `C:`, and is created if needed. `domain` is the cluster's DNS domain. `token` replaces the
    inherited HVC_TOKEN. The first call builds the modules, which blocks for several seconds. Raises Failure if
    PowerShell is missing.
    """
    drives = drives.resolve()  # the system names open files by their real paths, which the modules compare with this
    build, drive = built(), drives / node
    drive.mkdir(parents=True, exist_ok=True)
    wrapper = _wrapper(build / "bin")
    windows = {
        "ComputerName": node,
        "UserName": "Administrator",
        "UserDomain": domain.partition(".")[0].upper() or node,
        "UserDnsDomain": domain.upper(),
        "OS": "Windows_NT",
        "SystemDrive": "C:",
        "SystemRoot": str(drive / "Windows"),
        "WinDir": str(drive / "Windows"),
        "Temp": str(drive / "Windows/Temp"),
        "Tmp": str(drive / "Windows/Temp"),
        "ProgramData": str(drive / "ProgramData"),
        "ProgramFiles": str(drive / "Program Files"),
        "UserProfile": str(drive / "Users/Administrator"),
        "AppData": str(drive / "Users/Administrator/AppData/Roaming"),
        "LocalAppData": str(drive / "Users/Administrator/AppData/Local"),
        "Processor_Architecture": "AMD64",
    }
    # Names are case-sensitive here, so each variable is set in its usual spellings.
    spellings = (str, str.upper, str.lower, str.capitalize, lambda name: name[0].lower() + name[1:])
    environment = {
        **os.environ,
        **QUIET,
        **{spell(name): value for name, value in windows.items() for spell in spellings},
        "HVC_GAPS": "",  # a session that another one starts reports for itself
        "HVC_API": api,
        "HVC_NODE": node,
        "HVC_DRIVE": str(drive),
        "HVC_BIN": str(build / "bin"),
        "HVC_DISK_FILES": "\n".join(python_child.command("frontends.powershell.disk_files")),
        "HVC_WRAPPER": "\n".join(wrapper),
        "DOTNET_STARTUP_HOOKS": str(build / "Modules/HvCluster/HvCluster.dll"),
        "PATH": _prepend(build / "bin", "PATH"),
        "PSModulePath": _prepend(build / "Modules", "PSModulePath"),
        "PSModuleAnalysisCachePath": str(build / COMMAND_INDEX),
    }
    if token is not None:
        environment["HVC_TOKEN"] = token
    return PowerShellSession((*wrapper, str((build / "bin/powershell").readlink())), environment, wrapper)


def _prepend(folder: Path, variable: str) -> str:
    return os.pathsep.join(filter(None, (str(folder), os.environ.get(variable))))


@functools.cache
def _wrapper(programs: Path) -> tuple[str, ...]:
    """Return the first way to enter namespaces that works on this system, or ()."""
    environment = {**os.environ, "HVC_NODE": "probe", "HVC_BIN": str(programs)}
    for options in _NAMESPACES:
        wrapper = ("unshare", *options, str(programs / "isolate"))
        try:
            if not subprocess.run([*wrapper, "true"], env=environment, input=b"", capture_output=True).returncode:
                return wrapper
        except FileNotFoundError:
            break
    return ()
