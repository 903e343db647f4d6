"""Makes text from logs, files and names safe to show on a terminal."""

import re
from typing import Final

_UNSAFE: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\ud800-\udfff]|\r(?!\n)")
"""C0 and C1 controls, DEL, bidirectional overrides, and surrogates (the undecodable bytes of a file name)."""


def escape_controls(text: str) -> str:
    r"""Return `text` with each control character written as `\u001b`. Tabs and line ends (LF, CRLF) are kept.

    This is the notation that JSON uses, so escaping a JSON document does not change its value.
    """
    if text.isprintable():  # several times as fast as the search, and true of nearly every log line
        return text
    return _UNSAFE.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
