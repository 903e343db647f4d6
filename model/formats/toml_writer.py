"""Formats the `key = value` lines of TOML files that people read and edit.

tomli-w quotes the keys and the values. The layout is ours, because tomli-w writes no comments and gives every item of
an array a line of its own.
"""

from collections.abc import Mapping

import tomli_w


def format_entry(key: str, value: object) -> str:
    """Return `key = value` on one line. Raises TypeError for a value that TOML cannot express, such as None."""
    quoted_key = tomli_w.dumps({key: 0}).removesuffix(" = 0\n")
    return f"{quoted_key} = {format_value(value)}"


def format_value(value: object) -> str:
    """Return a value on one line, with a mapping as an inline table. Raises TypeError like `format_entry`."""
    if isinstance(value, Mapping):
        entries = [format_entry(key, item) for key, item in value.items()]
        return "{ " + ", ".join(entries) + " }"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(format_value, value)) + "]"
    if isinstance(value, float) and value.is_integer() and abs(value) < 1e15:
        value = int(value)  # people write `within_s = 30`
    return tomli_w.dumps({"value": value}).removeprefix("value = ").removesuffix("\n")
