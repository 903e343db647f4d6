"""The version of everything that a lab stores, and that its processes exchange with `hvc`.

A lab of an earlier format is upgraded as it is read (see `upgrades`). A lab of a later format is refused untouched.
"""

from typing import Final

FORMAT: Final = 41
"""Increment this whenever stored state changes. CONTRIBUTING.md lists the steps."""
OLDEST_FORMAT: Final = 11
"""The first format that can be upgraded. It never changes."""
READABLE_FORMATS: Final = range(OLDEST_FORMAT, FORMAT + 1)
PROJECT_FORMAT_SUFFIX: Final = ".format"
"""A compose project has its format in a file that is named after its cluster definition, with this ending."""
OTHER_VERSION: Final = "other-version"
"""The code of the error for a lab that another version is running."""
USE_NEWER_VERSION: Final = "upgrade hvcluster to the version that wrote it, or to a later one, which keeps all data"


def format_problem(found: int, readable: range = READABLE_FORMATS) -> str:
    """Return why data of the format `found` cannot be read, or "" if it can."""
    if found >= readable.stop:
        return f"a newer version of hvcluster wrote it (format {found}; this version writes format {readable[-1]})"
    if found < readable.start:
        return f"a version of hvcluster that is too old wrote it (format {found}; upgrades start at {readable.start})"
    return ""
