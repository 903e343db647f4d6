"""The commands in a page's code blocks, and the output that the page shows for them."""

from __future__ import annotations

import re


def commands(page: str, language: str = "console", prompt: str = "$") -> list[tuple[str, list[str]]]:
    """Return each command of a page with the lines of output shown below it."""
    blocks = "".join(re.findall(rf"^```{language}\n(.*?)^```", page, re.MULTILINE | re.DOTALL))
    entries = [entry.splitlines() for entry in re.split(f"^{re.escape(prompt)} ", blocks, flags=re.MULTILINE)[1:]]
    assert entries
    return [(command, lines) for command, *lines in entries]


def assert_output(command: str, expected: list[str], output: str) -> None:
    """Assert that each expected line was printed. Numbers and spacing may differ, and `...` matches anything."""

    def normalise(text: str) -> str:
        return " ".join(re.sub(r"\d+", "0", text).split())

    for line in expected:
        pattern = ".*".join(re.escape(part) for part in normalise(line).split("..."))
        assert re.search(pattern, normalise(output)), f"`{command}` did not print {line!r}:\n{output}"
