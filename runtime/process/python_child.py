"""Builds the command line of every Python process that hvcluster starts.

`python -m` and `python -c` put the current folder first on `sys.path`, so a `json.py` in a downloaded folder would run
in place of the standard library's. `-P` turns that off.
"""

import contextlib
import os
import sys
from collections.abc import Iterator, Sequence
from typing import Final

_SAFE_PATH_VARIABLE: Final = "PYTHONSAFEPATH"


def hvc(*arguments: str) -> tuple[str, ...]:
    """Return the command line that runs `hvc` in this interpreter without importing from the current folder."""
    return (sys.executable, "-P", "-m", "hvcluster", *arguments)


def command(module: str, *arguments: str) -> tuple[str, ...]:
    """Return the command line that runs one of our modules as a program."""
    return hvc("--module", module, *arguments)


def arguments_of(argv: Sequence[str], module: str) -> Sequence[str] | None:
    """Return the arguments in `argv` if `command` built it for `module`. Otherwise return None."""
    prefix = command(module)
    return argv[len(prefix) :] if tuple(argv[: len(prefix)]) == prefix else None


@contextlib.contextmanager
def safe_multiprocessing() -> Iterator[None]:
    """Apply `-P` to the workers and the resource tracker, which `multiprocessing` starts with `python -c`.

    Start no program of the user's in this block. A script would not find the modules in its own folder.
    """
    before = os.environ.get(_SAFE_PATH_VARIABLE)
    os.environ[_SAFE_PATH_VARIABLE] = "1"
    try:
        yield
    finally:
        if before is None:
            os.environ.pop(_SAFE_PATH_VARIABLE, None)
        else:
            os.environ[_SAFE_PATH_VARIABLE] = before
