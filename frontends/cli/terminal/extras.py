"""Checks that the optional dependencies of a command are installed."""

from importlib.util import find_spec
from typing import Final

from model.errors import Exit, Failure

_MODULES: Final = {
    "api": ("fastapi_offline",),
    "console": ("nicegui",),
    "winrm": ("fastapi_offline", "spnego"),
    "postgres": ("psycopg",),
    "plot": ("matplotlib",),
}
"""For each extra, the modules whose presence shows that the extra is installed."""


def require_extra(extra: str) -> None:
    """Raise Failure, with the install command, unless the extra is installed."""
    if not all(map(find_spec, _MODULES[extra])):
        remedy = f"reinstall from the hvcluster source folder: pip install '.[{extra}]'"
        raise Failure(Exit.FAILED, f"this command needs the {extra} extra, which is not installed", remedy)
