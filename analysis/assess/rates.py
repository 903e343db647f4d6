"""How often each kind of failure happens, and how long its repair takes."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, TypeAlias

from analysis.settings_file import read_settings
from model.formats.toml_reader import Key, Schema, Table
from model.values import replace

from .result import FailureKind

YEAR_H: Final = 8766
"""The hours in a year of 365.25 days."""


@dataclass(frozen=True, slots=True)
class FailureRate:
    """The mean time to failure and to repair of one part, in hours. `confirmed` is True if the user set both."""

    mttf_h: float
    mttr_h: float
    confirmed: bool = False

    @property
    def per_year(self) -> float:
        """The expected number of failures in a year. A part cannot fail while it is being repaired."""
        return YEAR_H / (self.mttf_h + self.mttr_h)


Rates: TypeAlias = Mapping[FailureKind, FailureRate]

DEFAULT_RATES: Final[Rates] = {
    FailureKind.HOST: FailureRate(YEAR_H, 4),
    FailureKind.SITE: FailureRate(10 * YEAR_H, 8),
    FailureKind.RACK: FailureRate(10 * YEAR_H, 4),
    FailureKind.LINK: FailureRate(2 * YEAR_H, 4),
    FailureKind.WITNESS: FailureRate(YEAR_H, 4),
    FailureKind.ARRAY: FailureRate(10 * YEAR_H, 6),
    FailureKind.VOLUME: FailureRate(50 * YEAR_H, 8),
    FailureKind.NETWORK: FailureRate(5 * YEAR_H, 2),
    FailureKind.PATH: FailureRate(5 * YEAR_H, 4),
    FailureKind.DRAIN: FailureRate(730, 1),
}
"""Round guesses for mid-range hardware, on-call staff and monthly patching. Disk growth has no typical rate."""

_RATE_KEYS: Final[Schema] = {
    "mttf_h": Key(float, 1.0, limits=(1e-3, 1e9)),
    "mttr_h": Key(float, 1.0, limits=(1e-3, 1e6)),
}
_FILE_KEYS: Final[Schema] = {
    "rates": Key(dict, keys={kind.value: Key(dict, keys=_RATE_KEYS) for kind in FailureKind}),
}


def parse_rates(file: str, data: bytes) -> Rates:
    """Return the default rates, overridden by those in a rates file.

    Args:
        file: The file's name, for error messages.
        data: TOML with a table `[rates.KIND]` for any `FailureKind`. Its keys are `mttf_h` (`inf` for a part that
            never fails) and `mttr_h`.

    Raises:
        Failure: The file is invalid. The message lists every problem with its line.
    """
    return read_settings(file, data, _FILE_KEYS, _rates)


def _rates(top: Table) -> Rates:
    tables = top.table("rates")
    if "rates" not in top:
        top.error("rates", "there are no rates", "add a table such as [rates.host], with mttf_h and mttr_h")
    return {**DEFAULT_RATES, **{kind: _rate(kind, tables.table(kind)) for kind in FailureKind if kind in tables}}


def _rate(kind: FailureKind, table: Table) -> FailureRate:
    default = DEFAULT_RATES.get(kind)
    if table.values.get("mttf_h") == math.inf:
        return FailureRate(math.inf, table.get("mttr_h"), confirmed=True)
    given = {key: table.get(key, required=default is None) for key in _RATE_KEYS if key in table or default is None}
    return FailureRate(**given, confirmed=True) if default is None or len(given) == 2 else replace(default, **given)
