"""Renders the cmdlet reference as Markdown, from the tables of the PowerShell modules."""

from collections.abc import Iterable
from typing import Final

from frontends.cli.cmdlets import EQUIVALENTS
from frontends.powershell import build, table

_INTRODUCTION: Final = """\
# Cmdlets

`hvc` runs a line that starts with a cmdlet in [real PowerShell](../how-to/powershell.md), on a node of the lab. This
needs PowerShell 7 and the `api` extra. Without them, use the `hvc` command in the tables below.

```sh
hvc Get-ClusterGroup
hvc Move-ClusterGroup D1 -Node HyperV-2 --lab HVCLUSTER
hvc Get-ClusterResource 'Cluster Disk 1,Cluster Disk 2'
hvc Remove-ClusterAffinityRule Apart '-Confirm:$false'
hvc 'Get-ClusterNode | Where-Object State -ne Up | Format-List Name, State'
hvc help Suspend-ClusterNode
```

- **The first argument is PowerShell code.** Quote the whole line for a pipeline, an expression, or a value with a
  comma.
- **The other arguments are parameters and literal values.** A comma separates the items of a list. Numbers, sizes
  such as `2GB`, `$true`, `$false` and `$null` keep their meaning. Put `$` in single quotes, or your shell expands it.
- **`--lab`, `--state`, `--compose` and `--project`** select the lab, as for any other command.
- **The line runs on the first running node**, or on the node in `HVC_NODE`. As on Windows, `Get-VM` lists only that
  host's VMs, and `Suspend-ClusterNode` without a name pauses that node.
- **The first error ends the line** with exit status 1. So does a confirmation prompt if there is no terminal;
  skip the prompt with `-Force` if the cmdlet has it, and otherwise with `'-Confirm:$false'`. A warning, such as a
  failed test of `Test-Cluster`, is not an error.
- **`C:`** is the folder `drives/NODE` in the lab's state directory. With Docker Compose it is temporary, so pass
  `-Destination` or `-ReportName` to keep a log or report.

A cmdlet behaves as it does in Windows Server, even where the `hvc` command is safer. For example, `hvc drain` waits
until the VMs run elsewhere, but `Suspend-ClusterNode -Drain` returns immediately unless you add `-Wait`.

A parameter that is *refused* makes the cmdlet fail. One that is *ignored* does not. Both appear in the session's
[closing warning](../how-to/powershell.md#what-is-not-emulated), as do the cmdlets and properties that are not emulated.
`Get-Help CMDLET -Full` gives the reasons.
"""


def render() -> str:
    """Return the whole page."""
    lines = [_INTRODUCTION]
    for module in sorted(table.read_modules(build.SOURCES), key=lambda module: module.name):
        lines += [f"## {module.name}", "", "| Cmdlet | Description | Without PowerShell |", "|---|---|---|"]
        for name, entry in module.section("cmdlets").items():
            command = f"`hvc {EQUIVALENTS[name]}` " if name in EQUIVALENTS else ""
            spellings = _code((name, *entry.get("aliases", "").split()))
            lines.append(f"| {spellings} | {entry['synopsis']}{_gaps(module, name)} | {command}|")
        lines.append("")
        missing = {f"Properties of `{kind}`": module.missing_properties(kind) for kind in module.section("types")}
        for title, names in ({"Cmdlets": sorted(module.not_emulated())} | missing).items():
            lines += [f"**{title} that are not emulated:** {_code(names)}.", ""] if names else []
    return "\n".join(lines)


def _code(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _gaps(module: table.Module, cmdlet: str) -> str:
    """Return the sentences that list a cmdlet's refused and ignored parameters."""
    text, found = "", module.parameters(cmdlet)
    for support in (table.Support.REFUSED, table.Support.IGNORED):
        if names := [f"-{name}" for name, parameter in found.items() if parameter.support is support]:
            text += f" *{support.value.capitalize()}:* {_code(names)}."
    return text
