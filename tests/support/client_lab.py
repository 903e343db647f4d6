"""A lab that a test operates with the Python client."""

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

from hvcluster_client import Lab
from tests.support.timing import WAIT_S, patient


@contextlib.contextmanager
def client_lab(source: Path | str, *, trust: bool = False) -> Iterator[Lab]:
    """Run a lab file, or the text of one, with the tests' timing. It must have no relative paths."""
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "lab.toml")
        file.write_text(patient(source.read_text() if isinstance(source, Path) else source))
        with Lab.up(file, trust=trust, timeout=WAIT_S) as lab:
            yield lab
