"""Reads and writes the amounts of an impairment, such as "200ms", "5%" and "10Mbit". Empty text is read as 0."""

import re
from collections.abc import Mapping
from typing import Final

from model.cluster.vocabulary import US_PER_MS, US_PER_S
from model.errors import Exit, Failure
from model.formats.times import US_IN

from .impairment import Impairment

_AMOUNT: Final = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,20})?) ?([A-Za-z%/]+)")
_BITS: Final = {"kbit": 125, "Mbit": 125_000, "Gbit": 125_000_000}
_BYTES: Final = {"KB": 1 << 10, "KiB": 1 << 10, "MB": 1 << 20, "MiB": 1 << 20, "GB": 1 << 30, "GiB": 1 << 30}
_RATES: Final = _BITS | _BYTES | {unit.lower(): factor for unit, factor in _BITS.items()}


def _read(name: str, text: str, units: Mapping[str, float], limits: tuple[float, float], expected: str) -> float:
    if not text:
        return 0
    match = _AMOUNT.fullmatch(text)
    if match is not None and match[2] in units:
        amount = float(match[1]) * units[match[2]]
        if limits[0] <= amount <= limits[1]:
            return amount
    raise Failure(Exit.USAGE, f"invalid {name} {text!r}", f"write {expected}")


def read_delay_us(name: str, text: str) -> int:
    """Read a latency. Raises Failure USAGE."""
    return round(_read(name, text, US_IN, (0, 600 * US_PER_S), "a time of at most 10min, such as 200ms or 1.5s"))


def read_period_us(name: str, text: str) -> int:
    """Read how long or how often a fault is in force. Raises Failure USAGE."""
    return round(_read(name, text, US_IN, (US_PER_MS, 24 * US_IN["h"]), "a time from 1ms to 24h, such as 30s"))


def read_fraction(name: str, text: str) -> float:
    """Read a percentage as a number from 0 to 1. Raises Failure USAGE."""
    return _read(name, text, {"%": 1}, (0, 100), "a percentage of at most 100%, such as 5%") / 100


def read_bytes_per_s(text: str) -> int:
    """Read a bandwidth. Bits have decimal prefixes, and bytes have binary ones. Raises Failure USAGE."""
    expected = "a rate from 1kbit to 100Gbit, such as 10Mbit or 2MiB/s"
    return round(_read("rate", text.removesuffix("/s"), _RATES, (125, 100 * _BITS["Gbit"]), expected))


def format_rate(bytes_per_s: int) -> str:
    """Return a bandwidth as `read_bytes_per_s` reads it, or "" for 0."""
    unit = next((unit for unit in reversed(_BITS) if _BITS[unit] <= bytes_per_s), "")
    return unit and f"{bytes_per_s / _BITS[unit]:.12g}{unit}"


def _time(us: int) -> str:
    return f"{us / US_PER_MS:g} ms" if us < US_PER_S else f"{us / US_PER_S:g} s"


def describe_impairment(impairment: Impairment) -> str:
    """Return a text such as "delay 200 ms, loss 5%, for 4 s every 10 s"."""
    parts = []
    if impairment.delay_us:
        parts.append(f"delay {_time(impairment.delay_us)}")
    if impairment.jitter_us:
        parts.append(f"jitter {_time(impairment.jitter_us)}")
    if impairment.loss:
        parts.append(f"loss {impairment.loss * 100:g}%")
    if impairment.duplication:
        parts.append(f"duplicates {impairment.duplication * 100:g}%")
    if impairment.bytes_per_s:
        unit = next((unit for unit in reversed(_BITS) if _BITS[unit] <= impairment.bytes_per_s), "kbit")
        parts.append(f"rate {impairment.bytes_per_s / _BITS[unit]:.4g} {unit}/s")
    if impairment.max_bytes:
        parts.append(f"MTU {impairment.max_bytes}")
    if impairment.every_us:
        parts.append(f"for {_time(impairment.lasts_us)} every {_time(impairment.every_us)}")
    elif impairment.lasts_us:
        parts.append(f"for {_time(impairment.lasts_us)}")
    return ", ".join(parts)
