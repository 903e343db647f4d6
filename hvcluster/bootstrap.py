"""Makes the application's private packages (`node`, `san`, `model` and so on) importable.

The wheel installs them under `hvcluster/app`, so that they cannot collide with a user's modules of the same name. In a
source checkout they are in the repository root. Every hvcluster process calls `activate` before it imports them.
"""

import pickle
import sys
from pathlib import Path
from typing import Any, Final

_HERE: Final = Path(__file__).resolve().parent
APP_ROOT: Final = _HERE / "app" if (_HERE / "app").is_dir() else _HERE.parent
"""The folder that contains the private packages and `examples/`."""


def activate() -> None:
    """Put `APP_ROOT` first on `sys.path`."""
    if sys.path[:1] != [str(APP_ROOT)]:
        sys.path.insert(0, str(APP_ROOT))


def call_pickled(function: bytes, *arguments: object) -> Any:
    """Call a pickled function of the private packages in a process that hvcluster did not start (a Dask worker)."""
    activate()
    return pickle.loads(function)(*arguments)
