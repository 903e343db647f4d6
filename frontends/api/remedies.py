"""Rewrites a message for a PowerShell session, so that it suggests cmdlets in place of `hvc` commands and options.

Only syntax is read, never the words around it: a command or a setting in backticks, and an option. If PowerShell has no
equivalent, the parentheses around it are left out, or else its clause. Clauses end at semicolons, so give each
alternative its own.
"""

import re
from typing import Final

from model.cluster.networks import BUS_LETTERS

COMMANDS: Final = {
    "add cluster {}": "New-Cluster {}",
    "add disk {}": "Add-ClusterDisk",
    "add group": "Add-ClusterFileServerRole",
    "add node {}": "Add-ClusterNode {}",
    "vm cluster {}": "Add-ClusterVirtualMachineRole {}",
    "add switch {} --node {}": "New-VMSwitch {} -ComputerName {}",
    "add switch": "New-VMSwitch",
    "add vhd": "New-VHD",
    "add volume {}": "Add-ClusterSharedVolume",
    "remove checkpoint {} --all": "Remove-VMSnapshot -VMName {}",
    "remove checkpoint": "Remove-VMSnapshot",
    "add checkpoint {}": "Checkpoint-VM {}",
    "cut {} bus": "Disconnect-HvcLink {} bus",
    "cut {} bus:A": "Disconnect-HvcLink {} bus:A",
    "down": "Stop-Cluster",
    "drain {} --force": "Suspend-ClusterNode {} -Drain -ForceDrain",
    "drain {}": "Suspend-ClusterNode {} -Drain",
    "get checkpoint": "Get-VMSnapshot",
    "get group --core": "Get-ClusterGroup",
    "get group {}": "Get-ClusterGroup {}",
    "get disk": "Get-ClusterResource",
    "get lun": "Get-Disk",
    "get node": "Get-ClusterNode",
    "get quorum": "Get-ClusterQuorum",
    "get resource": "Get-ClusterResource",
    "get vhd": "Get-VMHardDiskDrive",
    "get vm -o wide": "Get-VM",
    "get volume": "Get-ClusterSharedVolume",
    "kill {}": "Stop-HvcProcess {}",
    "log --verbose": "Get-ClusterLog",
    "log {}": "Get-ClusterLog",
    "move {} --cancel": "Move-ClusterVirtualMachineRole {} -Cancel",
    "move {} --type quick": "Move-ClusterVirtualMachineRole {} -MigrationType Quick",
    "move {} --to {}": "Move-ClusterGroup {} -Node {}",
    "move {}": "Move-ClusterGroup {}",
    "break vm {} --hang": "Invoke-HvcVMFault {} hang",
    "break": "Invoke-HvcVMFault",
    "offline {}": "Stop-ClusterGroup {}",
    "online {} --kind resource": "Start-ClusterResource {}",
    "online {}": "Start-ClusterGroup {}",
    "power {} resume": "Resume-VM {}",
    "power {} save": "Save-VM {}",
    "power {} start": "Start-VM {}",
    "power {} turn-off": "Stop-VM {} -TurnOff",
    "vm move-storage": "Move-VMStorage",
    "vm rename": "Rename-VM",
    "vm register {} --trust": "Import-VM",
    "vm register {} --start": "Import-VM",
    "vm register {}": "Import-VM",
    "remove cluster": "Remove-Cluster",
    "remove disk '{}'": "Remove-ClusterResource {}",
    "remove disk {}": "Remove-ClusterResource",
    "remove group {} --force": "Remove-ClusterGroup {} -RemoveResources",
    "remove group {}": "Remove-ClusterGroup {} -RemoveResources",
    "remove vm {}": "Remove-VM {}",
    "remove node {}": "Remove-ClusterNode {}",
    "remove reservation {}": "Clear-ClusterDiskReservation -Disk {}",
    "remove vhd {}": "Remove-Item {}",
    "checkpoint restore {}": "Restore-VMSnapshot -VMName {}",
    "remove vm {} --keep-disks": "Remove-VM {}",
    "resume {}": "Resume-ClusterNode {}",
    "set affinityrule {} --kind KIND": "New-ClusterAffinityRule {} -RuleType TYPE",
    "set quorum": "Set-ClusterQuorum",
    "set resource {} depends={}": "Set-ClusterResourceDependency {} {}",
    "set vm --help": "Get-Help Set-VM",
    "set vm": "Set-VM",
    "start {} --clear-quarantine": "Start-ClusterNode {} -ClearQuarantine",
    "start {} --force-quorum": "Start-ClusterNode {} -ForceQuorum",
    **{f"start {name}": f"Start-HvcProcess {name}" for name in ("san", "witness", "switch")},
    **{f"start bus-{bus}": f"Start-HvcProcess bus-{bus}" for bus in BUS_LETTERS},
    "start {}": "Start-ClusterNode {}",
    "status": "Get-ClusterNode",
    "lun format {} --force": "Set-Disk {0} -IsOffline $false; Clear-Disk {0} -RemoveData",
    "lun format {}": "Set-Disk {0} -IsOffline $false; Clear-Disk {0} -RemoveData",
    "thaw {}": "Resume-HvcProcess {}",
    "vhd export": "Copy-Item",
    "vhd grow {} {}MiB": "Resize-VHD {} -SizeBytes {}MB",
    "vhd import": "Copy-Item",
    "vhd move": "Move-VMStorage",
    "volume online {}": "Start-ClusterResource {}",
    "why {}": "Get-ClusterLog",
}
"""The cmdlet for each `hvc` command. The first match counts. `{}` is an argument, which is optional at the end."""
SETTINGS: Final = {
    "CheckpointType=Standard": "Set-VM -CheckpointType Standard",
    "HardDrive0.Path": "Set-VMHardDiskDrive -Path",
    "Memory.DynamicMemoryEnabled=true": "Set-VMMemory -DynamicMemoryEnabled $true",
    "locked_from_moving": "LockedFromMoving",
}
"""What a script writes in place of a setting."""
OPTIONS: Final = {
    "--drain": "-Drain",
    "--force": "-Force",
    "--force-quorum": "-ForceQuorum",
    "--ignore-locked": "-IgnoreLocked",
    "--ignore-persistent-state": "-IgnorePersistentState",
    "--new-id": "-Copy -GenerateNewId",
    "--no-disk": "-NoVHD",
    "--node": "-Node",
    "--prevent-quorum": "-PreventQuorum",
    "--switch": "`Connect-VMNetworkAdapter`",
    "--trust": "$env:HVC_TRUST = 1",
}
WITHOUT_PARAMETER: Final = frozenset({"--name", "--no-role", "--skip-missing-disks"})
"""The options that are left out of a remedy."""

_COMMAND: Final = re.compile(
    r"`(?:docker compose exec console )?hvc ([^`]*?)(?: --(?:lab|state|compose|project)\b[^`]*)?`"
)
_QUOTED: Final = re.compile(r"`([^`]*)`")
_OPTION: Final = re.compile(r"(?<![^ (])--[a-z][a-z-]*")
_ASIDE: Final = re.compile(r" \((?:`[^`]*`|[^()`])*\)")
_SEPARATOR: Final = re.compile(r"(; (?:or )?)")


def for_powershell(message: str) -> str:
    """Return a message with cmdlets in place of `hvc` commands. Advice that no cmdlet can follow is left out."""
    translated = _ASIDE.sub(lambda aside: "" if needs_hvc(aside[0]) else aside[0], with_cmdlets(message))
    parts = ["", *_SEPARATOR.split(translated)]
    kept = ""
    for separator, clause in zip(parts[::2], parts[1::2], strict=True):
        if not needs_hvc(clause):
            kept += f"{separator}{clause}" if kept else clause
    return kept


def needs_hvc(text: str) -> bool:
    """Return True if a result of `with_cmdlets` has a command or an option that PowerShell lacks."""
    return bool(_COMMAND.search(text) or WITHOUT_PARAMETER.intersection(_OPTION.findall(text)))


def with_cmdlets(message: str) -> str:
    """Return a message in which the commands, settings and options that have an equivalent are replaced."""
    message = _COMMAND.sub(_cmdlet, message)
    message = _QUOTED.sub(lambda quoted: f"`{SETTINGS.get(quoted[1], quoted[1])}`", message)
    return _OPTION.sub(lambda option: OPTIONS.get(option[0], option[0]), message)


def _cmdlet(command: re.Match[str]) -> str:
    for template, cmdlet in COMMANDS.items():
        pattern = re.sub(r" \{\}$", "(?: {})?", template).replace("{}", "((?:(?!--).)+)")
        if found := re.fullmatch(pattern, command[1]):
            return f"`{cmdlet.format(*map(_quoted, found.groups(''))).strip()}`"
    return command[0]


def _quoted(argument: str) -> str:
    """Return an argument in PowerShell's syntax. It may have the quotes of `shlex.quote`."""
    if re.fullmatch(r"[\w.:\\-]*", argument):
        return argument
    if argument[0] == argument[-1] == "'":
        argument = argument[1:-1].replace("'\"'\"'", "'")
    return "'" + argument.replace("'", "''") + "'"
