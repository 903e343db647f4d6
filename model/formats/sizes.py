"""Parses sizes that are written as a number and a unit."""

import re
from fractions import Fraction
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES

SIZE: Final = re.compile(r"\s*([0-9]{1,15}(?:\.[0-9]{1,15})?)\s*(?:([KMGTkmgt])[Ii]?)?[Bb]\s*")
"""A number and a unit. As in Windows, KB, MB, GB and TB mean KiB, MiB, GiB and TiB."""


def parse_size(text: str) -> int | None:
    """Parse a size such as "64 MiB" or "1.5 TB" into bytes, or return None if it is invalid.

    All units are binary. A size with a decimal point is rounded down to whole blocks.
    """
    match = SIZE.fullmatch(text)
    if match is None:
        return None
    size = int(Fraction(match[1]) * 1024 ** " KMGT".index((match[2] or " ").upper()))
    return size - size % BLOCK_BYTES if "." in match[1] else size
