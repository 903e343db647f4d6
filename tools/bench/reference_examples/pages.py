"""Reads the examples from clones of Microsoft's documentation. Nothing that is read here is stored."""

import itertools
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from frontends.powershell import build, table
from tools.powershell_reference import find_pages

_SUBCLASSED: Final = ("Invoke-Command", "New-PSSession", "Start-Job")
"""PowerShell's own cmdlets that a session replaces without an entry in a module's table."""
_PROMPT: Final = re.compile(r"\s*PS ?(?:[A-Z]:[^>]*)?> ?", re.IGNORECASE)
_OUTPUT: Final = re.compile(r"\w+ {3,}[\w:]|Confirm$")
"""The first line of a table, list or confirmation prompt that a page shows in the same block as the command."""
_SECTION: Final = re.MULTILINE | re.DOTALL | re.IGNORECASE


@dataclass(frozen=True, slots=True)
class ReferenceExample:
    """The commands of one example, and the last words of the type names under its page's OUTPUTS."""

    cmdlet: str
    number: int
    code: str
    output_types: tuple[str, ...]

    @property
    def name(self) -> str:
        """The cmdlet and the example's position on its page, such as `Get-VM.2`."""
        return f"{self.cmdlet}.{self.number}"


def read_examples(clones: Path) -> Iterator[ReferenceExample]:
    """Yield the examples of each emulated cmdlet that has a page."""
    pages = find_pages(clones)
    emulated = [name for module in table.read_modules(build.SOURCES) for name in module.section("cmdlets")]
    for cmdlet in (*emulated, *_SUBCLASSED):
        if page := pages.get(cmdlet):
            yield from parse_page(cmdlet, page.read_text(encoding="utf-8-sig"))


def parse_page(cmdlet: str, text: str) -> Iterator[ReferenceExample]:
    """Yield the examples of a page in platyPS Markdown. Those without a command are left out."""
    types = re.findall(r"(\w+)(?:\\?\[\\?\])?\s*(?:,|\. |$| or )", "\n".join(_headings(text, "OUTPUTS")), re.MULTILINE)
    for number, body in enumerate(re.split(r"(?m)^### .*", _section(text, "EXAMPLES"))[1:], start=1):
        lines: list[str] = []
        for language, block in re.findall(r"^ *```+ *(\w*) *\n(.*?)^ *```", body, _SECTION):
            if language.lower() in ("", "powershell"):
                lines += _commands(block.splitlines())
        if any(line.strip() for line in lines):
            yield ReferenceExample(cmdlet, number, "\n".join(lines), tuple(types))


def _section(text: str, title: str) -> str:
    found = re.search(rf"^## {title}\s(.*?)(?=^## (?-i:[A-Z ]+)$|\Z)", text, _SECTION)
    return found[1] if found else ""


def _headings(text: str, section: str) -> list[str]:
    return re.findall(r"(?m)^### (.*)", _section(text, section))


def _commands(lines: list[str]) -> list[str]:
    """Return the commands of a code block. If it shows prompts, the other lines are output or continue a command."""
    if not any(_PROMPT.match(line) for line in lines):
        return list(itertools.takewhile(lambda line: not _OUTPUT.match(line), lines))
    commands: list[str] = []
    for line in lines:
        if prompt := _PROMPT.match(line):
            commands.append(line[prompt.end() :])
        elif _is_incomplete("\n".join(commands)):
            commands.append(line.removeprefix(">>"))
    return commands


def _is_incomplete(code: str) -> bool:
    return code.rstrip().endswith(("|", "`", ",")) or code.count("{") > code.count("}")
