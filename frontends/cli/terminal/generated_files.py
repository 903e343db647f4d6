"""Generated TOML files that a user may edit. Each ends with a checksum, so that a later run can tell."""

import zlib
from pathlib import Path


def with_checksum(text: str, command: str) -> str:
    """Return the text of a file that a command writes, with its last line. `text` must end with a line break."""
    checksum = zlib.crc32(text.encode())
    return f"{text}# `hvc {command}` does not replace this file once you have edited it. Checksum: {checksum:08x}\n"


def may_have_edits(file: Path, command: str) -> bool:
    """Return True if a file has content that is not as `with_checksum` has returned it."""
    text = file.read_text(encoding="utf-8", errors="replace") if file.is_file() else ""
    without_checksum = "".join(text.splitlines(keepends=True)[:-1])
    return bool(text) and text != with_checksum(without_checksum, command)
