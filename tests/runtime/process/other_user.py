"""Lets a test that runs as root open sockets as another Unix user."""

import contextlib
import os
from collections.abc import Iterator

import pytest

OTHER_USER = 65_534
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")


@contextlib.contextmanager
def as_other_user() -> Iterator[None]:
    """Change the user of the whole process. Do not await inside the block."""
    os.seteuid(OTHER_USER)
    try:
        yield
    finally:
        os.seteuid(0)
