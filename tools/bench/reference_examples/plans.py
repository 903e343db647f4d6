"""Our own data about each example: the names to change, the objects that it needs, and what must be true afterwards.

Each file in suites/ runs in its own lab. It has a table for each cmdlet, with a table for each example's number in it.
The keys of `ExamplePlan` may be at any of the three levels. Names and code add up; otherwise the innermost key applies.
"""

import re
import tomllib
from pathlib import Path
from typing import Any, Final

import msgspec

SUITES: Final = Path(__file__).with_name("suites")


class ExamplePlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How to run and check one example.

    A check is `CODE => PATTERN`. The code's output, joined by commas, must match the pattern, in which `*` is any text.
    The code may use $Out (the example's output), $Own (the output of the page's cmdlet) and $Text (what a user sees).
    """

    suite: str
    lab: str = "lab.toml"
    names: dict[str, str] = {}
    """Names, paths and values to replace. Case matters."""
    misprint: dict[str, str] = {}
    """Corrections for an example that contradicts the syntax of its cmdlets or of PowerShell."""
    setup: str = ""
    cleanup: str = ""
    check: str = ""
    change: str = ""
    """A check that must also be false before the example runs."""
    gap: str = ""
    """Text that the closing warning must have."""
    setup_gap: str = ""
    """The same for the set-up, if a lab cannot have what the example is about."""
    error: str = ""
    """Text of an error that the page describes."""
    type: str = ""
    """The output type, or None, where the page's OUTPUTS section is wrong or does not apply to this example."""
    stop_after_s: float = 0
    """When to stop an example that never ends."""

    def adapt(self, code: str) -> str:
        """Return an example with our names and corrections. Variables and parts of words stay as they are."""
        words = self.names | self.misprint
        if not words:
            return code
        choices = "|".join(re.escape(word) for word in sorted(words, key=len, reverse=True))
        return re.sub(rf"(?<![\w$])(?:{choices})(?!\w)", lambda found: words[found[0]], code)


def read_plans() -> dict[str, ExamplePlan]:
    """Return the plans by the names of their examples, in the order in which they run."""
    plans = {}
    for file in sorted(SUITES.glob("*.toml")):
        suite = tomllib.loads(file.read_text())
        for cmdlet in (key for key in suite if "-" in key):
            for number in filter(str.isdigit, suite[cmdlet]):
                plans[f"{cmdlet}.{number}"] = _merged(file.stem, suite, suite[cmdlet], suite[cmdlet][number])
    return plans


def _merged(suite: str, *levels: dict[str, Any]) -> ExamplePlan:
    keys: dict[str, Any] = {"suite": suite, "names": {}, "setup": "", "cleanup": ""}
    for level in levels:
        for key, value in level.items():
            if key == "names":
                keys[key] |= value
            elif key == "setup":
                keys[key] += f"{value}\n"
            elif key == "cleanup":
                keys[key] = f"{value}\n{keys[key]}"
            elif key.isidentifier():
                keys[key] = value
    return msgspec.convert(keys, ExamplePlan)
