"""Reads the gaps that the cmdlet reference lists."""

import re
import subprocess


def gaps(done: subprocess.CompletedProcess[str]) -> list[str]:
    """Return the lines of the closing warning, with one line for each property."""
    lines = []
    for line in done.stderr.partition("may behave differently on Windows Server:\n")[2].splitlines():
        found = re.fullmatch(r"  The properties of (\w+): (.*)", line)
        lines += [f"The property {found[1]}.{name}" for name in found[2].split(", ")] if found else [line.strip()]
    return lines
