"""Shows progress on one line of the terminal."""

import sys

from model.formats.control_characters import escape_controls

_shown = ""


def show(text: str) -> None:
    """Replace the current line with `text`. Bypasses `sys.stderr`, where `hvc` escapes control characters.

    Spaces erase the previous text, because the classic Windows console would print an escape sequence as it is.
    """
    global _shown
    previous, _shown = _shown, escape_controls(text)
    print(f"\r{_shown:{len(previous) or 1}}", end="\r", file=sys.__stderr__, flush=True)
