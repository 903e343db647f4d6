"""Describes the headroom in a table and sentences, for the terminal, the HTML report and the console."""

import textwrap
from collections import Counter
from typing import Final

from rich.cells import cell_len, set_cell_size

from model.formats.counts import count
from model.formats.wording import format_memory, listed

from .harm import causes
from .headroom import Headroom, Margin
from .result import CaseResult, Verdict

TITLE: Final = "Headroom"
HEADINGS: Final = ("To survive", "More memory", "Or one VM of", "vCPUs per logical processor")


def rows(headroom: Headroom) -> list[tuple[str, ...]]:
    """Return one row of cells for each number of failed hosts. There are none for a cluster of one host."""
    return [(_failure(margin), *_amounts(margin), _ratio(margin.processor_ratio)) for margin in headroom.margins]


def _failure(margin: Margin) -> str:
    return count(margin.failed_hosts, "failed host")


def _ratio(ratio: float | None) -> str:
    return "unknown" if ratio is None else f"{ratio:.1f}"


def _amounts(margin: Margin) -> tuple[str, str]:
    if margin.memory_mb is None or (margin.not_survived and margin.not_survived.verdict is Verdict.NOT_ASSESSED):
        return "unknown", "unknown"
    if margin.largest_vm is None:
        return "none", "none"
    host, size = margin.largest_vm
    return format_memory(margin.memory_mb), f"{format_memory(size)} on {host}"


def _why_not(result: CaseResult) -> str:
    if result.verdict is not Verdict.FAILS:
        return f"{result.case} {'is not assessed' if result.not_assessed else 'depends on placement'}"
    reasons = listed(sorted(reason.value for reason in causes(result, ())))
    return f"it does not survive {result.case} ({reasons})"


def notes(headroom: Headroom) -> list[str]:
    """Return the sentences that belong under the table."""
    found = []
    if headroom.already_down:
        found.append(f"There is no headroom, because {count(headroom.already_down, 'VM')} cannot start even now.")
    for margin in headroom.margins:
        if margin.not_survived:
            found.append(f"With {_failure(margin)}, the cluster has no headroom: {_why_not(margin.not_survived)}.")
        elif margin.new_vms:
            by_host: Counter[str] = Counter()
            for vm in margin.new_vms:
                by_host[vm.host] += vm.memory_mb
            shares = listed([f"{format_memory(size)} on {host}" for host, size in by_host.most_common()])
            size = format_memory(max(vm.memory_mb for vm in margin.new_vms))
            found.append(f"With {_failure(margin)}, the memory is for new VMs of up to {size}: {shares}.")
    if not all(margin.exhaustive for margin in headroom.margins):
        found.append("The possible placements are too many to try all, so somewhat more may fit.")
    if any(margin.new_vms for margin in headroom.margins):
        reserve = ", such as the default host reserve" * headroom.reserve_assumed
        found.append(
            "The amounts hold for VMs of medium priority, whichever hosts fail and in every order of placement. They "
            f"rest on the same assumptions as the host failures{reserve}, and do not cover the loss of a site or rack."
        )
        if headroom.balancer_on:
            found.append(
                "They hold only while the load balancer moves no VM. Set `auto_balancer_mode = 0`, or add the VMs to "
                "the lab file and assess it again."
            )
    if any(margin.new_vms is None for margin in headroom.margins):
        found.append("To find how much memory fits, set `memory` for every host.")
    if headroom.processor_ratio is not None:
        found.append(
            f"Without a failure, there are {_ratio(headroom.processor_ratio)} virtual processors (vCPUs) per logical "
            "processor. The table gives the average after the largest hosts fail, for today's VMs. With "
            "hyper-threading, the ratio per core is twice as high."
        )
    elif headroom.margins:
        found.append("For virtual processors (vCPUs) per logical processor, set `processors` for every host and VM.")
    return found


def format_headroom(headroom: Headroom, width: int = 100) -> str:
    """Return the table and its notes for a terminal, or "" for a cluster of one host."""
    if not headroom.margins:
        return ""
    table = [HEADINGS, *rows(headroom)]
    widths = [max(map(cell_len, column)) for column in zip(*table, strict=True)]
    lines = ["  " + "   ".join(map(set_cell_size, row, widths, strict=True)).rstrip() for row in table]
    wrapped = (textwrap.fill(note, width, initial_indent="- ", subsequent_indent="  ") for note in notes(headroom))
    return "\n".join([TITLE, *lines, *wrapped])
