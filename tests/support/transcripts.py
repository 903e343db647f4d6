"""The commands in a page's code blocks, and the output that the page shows for them."""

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


def missing_lines(shown: list[str], output: str) -> list[str]:
    """Return the shown lines that were not printed, as whole lines and in that order.

    Only times and spacing may differ, so HyperV-1 is not HyperV-2. `...` matches anything within a line.
    """

    def normalise(line: str) -> str:
        return " ".join(re.sub(r"\d\d:\d\d:\d\d(\.\d+)?|\b[\d.]+ m?s\b", "TIME", line).split())

    remaining = [normalise(line) for line in output.splitlines()]
    missing = []
    for line in shown:
        pattern = ".*".join(re.escape(part) for part in normalise(line).split("..."))
        matches = [index for index, printed in enumerate(remaining) if re.fullmatch(pattern, printed)]
        if matches:
            remaining = remaining[matches[0] + 1 :]
        else:
            missing.append(line)
    return missing
