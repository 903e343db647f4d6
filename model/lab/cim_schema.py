"""The CIM classes that a lab has, as Windows Server defines them."""

import functools
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

DEFAULT_NAMESPACE: Final = "root/cimv2"


@dataclass(frozen=True, slots=True)
class CimClass:
    """A class. `key` identifies an instance, and `properties` maps each name in lower case to its spelling.

    Both are empty if only a lab file describes the class.
    """

    name: str
    namespace: str
    key: str = ""
    properties: Mapping[str, str] = field(default_factory=dict)


@functools.cache
def classes() -> Mapping[str, CimClass]:
    """Return the classes by their names in lower case."""
    document = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
    return {
        name.lower(): CimClass(name, namespace, entry["key"], {one.lower(): one for one in entry["properties"].split()})
        for namespace, found in document.items()
        for name, entry in found.items()
    }
