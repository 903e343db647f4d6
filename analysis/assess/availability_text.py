"""Describes the expected downtime per year, for the terminal, the HTML report, the console and JSON."""

import math
from collections.abc import Iterator
from typing import Any, Final

from model.formats.counts import count
from model.formats.wording import format_duration

from .availability import HOUR_S, YEAR_S, Availability, Range
from .headline import name_cases
from .rates import FailureRate
from .rows import noun_of

TITLE: Final = "Expected downtime per year"
HEADINGS: Final = ("Failure", "How often, per part", "Repair", "Rate", "Downtime per VM")


def format_range(seconds: Range) -> str:
    """Format a yearly downtime with about two digits, such as "45 min" or "1.2 h to 3.5 h"."""
    high = _rounded(seconds.high_s)
    return f"{_rounded(seconds.low_s)} to {high}" if _varies(seconds) else high


def _varies(seconds: Range) -> bool:
    """Return True if the ends of a range differ by more than a second and by more than a tenth."""
    return seconds.high_s - seconds.low_s > max(1, seconds.high_s / 10)


def _rounded(seconds: float) -> str:
    if not seconds:
        return "0 s"
    if seconds < 1:
        return "under 1 s"
    if seconds < 100:
        return f"{_number(seconds)} s"
    if seconds < 100 * 60:
        return f"{_number(seconds / 60)} min"
    return f"{_number(seconds / HOUR_S)} h"


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def figure(availability: Availability) -> str:
    """Return the total for the average VM. It is only a lower limit if some cases were not assessed."""
    if not availability.by_kind:
        return "unknown"
    if availability.not_assessed:
        return f"at least {format_range(availability.total)}"
    return format_range(availability.total)


def summary(availability: Availability) -> str:
    """Return the sentences that state the result."""
    has_cases = availability.by_kind or availability.not_assessed or availability.without_rate
    if availability.already_down and not has_cases:
        return "There is no estimate, because every VM is down before any failure."
    if not availability.by_kind:
        return "There is no estimate, because no failure has both a verdict and a rate."
    total = availability.total
    share = "" if availability.not_assessed else f" ({_percent(total)} available)"
    sentences = [f"The average VM is down for {figure(availability)} a year{share}."]
    if _varies(total):
        sentences.append("The range runs from the best to the worst placement and votes that were found.")
    if availability.unavoidable.high_s:
        sentences.append(f"Failures that no cluster survives cause {format_range(availability.unavoidable)} of that.")
    if availability.worst_vm is not None and availability.worst_vm[1] > 1.1 * total.high_s:
        name, seconds = availability.worst_vm
        sentences.append(f"With the worst outcomes, {name} is down the longest: {_rounded(seconds)}.")
    return " ".join(sentences)


def _percent(seconds: Range) -> str:
    """Format the availability. It is rounded down, so that some downtime never reads as 100 %."""

    def available(down_s: float) -> str:
        thousandths = max(0, math.floor(100_000 * (1 - down_s / YEAR_S)))
        return f"{thousandths / 1000:g} %"

    worst = available(seconds.high_s)
    best = available(seconds.low_s)
    if _varies(seconds) and worst != best:
        return f"{worst} to {best}"
    return worst


def rows(availability: Availability) -> list[tuple[str, ...]]:
    """Return the cells under HEADINGS for each kind of failure, with the most downtime first."""
    rates = {kind.value: rate for kind, rate in availability.rates.items()}
    return [
        (noun_of(kind).capitalize(), *_rate_cells(rates.get(kind)), format_range(seconds))
        for kind, seconds in sorted(availability.by_kind.items(), key=lambda item: -item[1].high_s)
    ]


def _rate_cells(rate: FailureRate | None) -> tuple[str, str, str]:
    if rate is None:
        return "during a repair", "", ""
    source = "yours" if rate.confirmed else "assumed"
    if not rate.per_year:
        return "never", "", source
    times = _number(rate.per_year)
    years = _number(1 / rate.per_year)
    if "1" in (times, years):
        frequency = "once a year"
    elif rate.per_year > 1:
        frequency = f"{times} times a year"
    else:
        frequency = f"every {years} years"
    repair = f"{rate.mttr_h:g} h" if rate.mttr_h >= 1 else format_duration(rate.mttr_h * HOUR_S)
    return frequency, repair, source


def caveats(availability: Availability) -> Iterator[str]:
    """Yield sentences that say what the figure assumes and leaves out."""
    if not all(rate.confirmed for rate in availability.rates.values()):
        yield "The assumed rates are round guesses, not measurements. Set your own with `hvc assess --rates FILE`."
    if availability.not_assessed:
        yield f"Left out, because not assessed: {name_cases(availability.not_assessed)}."
    if availability.without_rate:
        yield f"Left out, because there is no rate: {name_cases(availability.without_rate)}."
    if availability.already_down:
        yield f"Left out, because down before any failure: {count(availability.already_down, 'VM')}."
    if availability.overlaps:
        overlaps = "a third failure during a repair"
    else:
        overlaps = "a second failure during a repair (see `--depth 2`)"
    yield (
        f"Not included: {overlaps}, failures with a common cause, "
        "faults and updates inside VMs, and the time to start VMs after a repair."
    )
    unconfirmed = ", and that the unconfirmed assumptions hold" if availability.unconfirmed else ""
    yield f"The figure assumes that each failure meets the cluster in the assessed state{unconfirmed}."


def as_document(availability: Availability) -> dict[str, Any]:
    """Return `yearly_downtime` for the JSON output. Durations are in seconds per year, for the average VM."""
    name, worst_s = availability.worst_vm or (None, 0.0)
    total = _range_json(availability.total)
    return {
        **(total if availability.by_kind else dict.fromkeys(total)),
        "unavoidable": _range_json(availability.unavoidable),
        "by_kind": {kind: _range_json(part) for kind, part in availability.by_kind.items()},
        "worst_vm": name and {"name": name, "high_s": round(worst_s, 3)},
        "rates": {
            kind.value: {"per_year": rate.per_year, "mttr_h": rate.mttr_h, "confirmed": rate.confirmed}
            for kind, rate in availability.rates.items()
        },
        "left_out": [str(result.case) for result in (*availability.not_assessed, *availability.without_rate)],
        "assumptions": [*caveats(availability)],
    }


def _range_json(seconds: Range) -> dict[str, float]:
    return {"low_s": round(seconds.low_s, 3), "high_s": round(seconds.high_s, 3)}
