"""Hashes of the source code, so that a campaign never mixes results from different versions."""

import hashlib
from functools import cache
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
CORES: Final = ("model", "node/core", "san/core")


@cache
def source_hash(*, with_simulator: bool = False) -> str:
    """Return a hex digest of the cores' sources, and of the simulator's too if `with_simulator` is set."""
    digest = hashlib.blake2b(digest_size=16)
    for folder in (*CORES, "sim") if with_simulator else CORES:
        for path in sorted((ROOT / folder).rglob("*.py")):
            digest.update(path.relative_to(ROOT).as_posix().encode())
            digest.update(path.read_bytes())
    return digest.hexdigest()
