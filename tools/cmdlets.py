"""Regenerate the table in docs/reference/cmdlets.md from `CMDLETS`. Run with `make cmdlets`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from frontends.cli.cmdlets.cmdlets import CMDLETS
from frontends.cli.cmdlets.help import row

DOCUMENT: Final = Path(__file__).resolve().parents[1] / "docs" / "reference" / "cmdlets.md"
HEAD: Final = "| Cmdlet |"


def main() -> None:
    """Replace the table's rows."""
    lines = DOCUMENT.read_text(encoding="utf-8").splitlines()
    begin = next(at for at, line in enumerate(lines) if line.startswith(HEAD)) + 2
    end = next(at for at in range(begin, len(lines)) if not lines[at].startswith("|"))
    DOCUMENT.write_text("\n".join([*lines[:begin], *map(row, CMDLETS), *lines[end:]]) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
