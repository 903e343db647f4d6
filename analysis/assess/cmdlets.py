"""Writes names into PowerShell commands, so that each command addresses exactly the object with that name.

Source: Microsoft Learn, "about_Quoting_Rules" and "about_Wildcards".
"""

import re
from typing import Final

_QUOTES: Final = re.compile("['\u2018\u2019\u201a\u201b]")
_WILDCARDS: Final = re.compile(r"[*?\[\]`]")


def quote(text: str) -> str:
    """Return a PowerShell string literal. PowerShell also ends a literal at a typographic quote."""
    return "'" + _QUOTES.sub(r"\g<0>\g<0>", text) + "'"


def get(cmdlet: str, name: str, key: str = "Name") -> str:
    """Return a pipeline that gets the object whose property `key` is `name`.

    Cmdlets treat even a quoted name as a pattern, so `SQL [1]` would select `SQL 1`. Such a name is compared instead.
    """
    if _WILDCARDS.search(name):
        return f"{cmdlet} | Where-Object {key} -eq {quote(name)}"
    return f"{cmdlet} -{key} {quote(name)}"


def get_group(name: str) -> str:
    """Return a pipeline that gets a clustered VM or role, on whichever host it runs."""
    return get("Get-ClusterGroup", name)
