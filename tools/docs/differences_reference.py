"""Renders the list of the differences that a PowerShell session reports, and of those that it does not."""

import re
from pathlib import Path
from typing import Final, NamedTuple

from frontends.powershell import differences

DIVERGENCE: Final = Path(__file__).resolve().parents[2] / "docs" / "explanation" / "divergence.md"
REASONS: Final = {
    "timing": "The outcome is the same, but comes sooner or later. Do not test a script's timeouts in a lab.",
    "undocumented": "Windows Server's rule is random or not public, so the lab's outcome is one of the plausible ones.",
    "internal": "It concerns protocols, stored data or the inside of a guest, which no cmdlet shows.",
    "no-cmdlet": "Only `hvc` or the lab file can bring it about.",
}
"""Why a difference is not reported, by the word in its marker."""
_INTRODUCTION: Final = """\
# Reported differences

When a script meets one of these differences from Windows Server, its session names the object, the text and the id in
the [closing warning](../how-to/powershell.md#what-is-not-emulated), and `hvc pwsh --strict` fails. A difference in a
property counts when the script reads or prints that property, or gets it from a job or remote session.
"""
_UNREPORTED: Final = """\
## What is not reported

The other items of [Differences from Windows Server](../explanation/divergence.md) either fail as "not emulated", which
is reported too, or are left out for one of these reasons:

| Reason | Items |
|---|---:|"""
_REMAINING: Final = """
A session is also silent about:

- the [assumed hardware](hosts.md#assumed-values) of a host, and the clock, time zone and culture of the real machine;
- [stored settings](vm-settings.md) whose effect no cmdlet shows, such as a VLAN or a limit on IOPS;
- `$PSVersionTable`, `$IsWindows`, Linux paths in `$env:TEMP`, and whatever else PowerShell 7 on Linux does differently
  from Windows PowerShell without an error;
- Linux paths in the output of `Convert-Path`, `Get-FileHash` and `Select-String`, and in PowerShell's own errors;
- the free space of a host's drive, which files do not reduce, and an empty `C:\\ClusterStorage` without shared volumes;
- a Linux program, or a method of an earlier `FileInfo` or `DirectoryInfo`, that uses a volume after it has failed;
- `-is` and `GetType()` on CIM instances and other stand-ins, and missing properties of the stand-ins for .NET classes;
- a witness disk of less than 512 MiB, and that `Restart-Computer` returns only when its work is done;
- environment variables that are not set, such as `$env:ComSpec`, or that are read in an unusual case;
- properties that Hyper-V gained after Windows Server 2019, and products that are not part of Windows Server.
"""


class AdmittedDifference(NamedTuple):
    """An item of divergence.md. It ends with `<!-- KIND: WORDS -->`; `kind` is "" if that marker is missing."""

    text: str
    kind: str
    words: list[str]


def admitted() -> list[AdmittedDifference]:
    """Return the items of divergence.md."""
    found = []
    for item in re.findall(r"^- .*(?:\n  .*)*", DIVERGENCE.read_text(encoding="utf-8"), re.MULTILINE):
        text, _, marker = item.removesuffix("-->").partition("<!--")
        kind, _, words = marker.partition(":")
        found.append(AdmittedDifference(text, kind.strip(), words.split()))
    return found


def render() -> str:
    """Return the whole page."""
    lines = [_INTRODUCTION]
    for subject, entries in differences.by_subject().items():
        lines += [f"## {subject}", "", "| Id | Report |", "|---|---|"]
        lines += [f"| `{name}` | {text} |" for name, text in entries.items()]
        lines.append("")
    lines.append(_UNREPORTED)
    markers = [item.words for item in admitted()]
    lines += [f"| {text} | {markers.count([reason])} |" for reason, text in REASONS.items()]
    return "\n".join([*lines, _REMAINING])
