"""`hvc probe`: measure the downtime that a client sees, and verify its writes."""

import asyncio
import json
import time
from typing import TYPE_CHECKING, Any

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import POSITIVE, LabSelector, current_driver, lab_options
from model.errors import Exit, Failure
from model.formats.counts import count

if TYPE_CHECKING:
    from orchestrator.driver.driver import Driver
    from runs.verdict.gaps import ClientStats, Gap
    from runs.verdict.judge import RunVerdict
    from runs.verdict.writes import ReadBackResult


@click.command()
@click.argument("vms", nargs=-1, metavar="[VM]...", shell_complete=complete.groups)
@click.option("--seconds", type=POSITIVE, default=10.0, show_default=True, help="How long to send requests.")
@click.option("--interval-ms", type=POSITIVE, default=20.0, show_default=True, help="Pause between requests to a VM.")
@click.option("--read-only", is_flag=True, help="Send only GET /, and skip verification.")
@click.option("--json", "as_json", is_flag=True, help="Print one line of JSON per VM.")
@lab_options
def probe(
    vms: tuple[str, ...], seconds: float, interval_ms: float, read_only: bool, as_json: bool, selector: LabSelector
) -> int:
    """Measure client downtime and verify acknowledged writes.

    The probe sends requests to the named VMs (default: all). A gap is a period in which requests fail, or a single
    request that takes at least half a second. A gap that is still in progress when the probe ends is reported too. The
    probe also verifies the last 10,000 records written before it started.

    Exit status: 1 if an acknowledged write is lost, the record chain is broken, a disk had two writers, or a VM is down
    at the end; 9 if the evidence is not enough to pass. `hvc chaos --watch` also judges the gaps.

    \b
    hvc probe D1 --seconds 30      in another terminal: hvc kill HyperV-1
    """

    driver = current_driver(selector)

    async def work() -> int:
        from orchestrator.operate.vms.groups import group_name
        from runs.verdict.judge import EXIT_STATUSES
        from runs.verdict.report import describe_check

        addresses = (await driver.addresses()).vms
        real = driver.definition.real_vms
        names = [group_name(driver, vm) for vm in vms] or [vm for vm in addresses if vm not in real]
        if refused := sorted(real.intersection(names or addresses)):
            text = f"{refused[0]} runs a real operating system, which has no journal to probe"
            raise Failure(Exit.REFUSED, text, "use your application's client; `hvc status` shows the VM's ports")
        unreachable = [name for name in names if name not in addresses]
        if unreachable or not names:
            text = f"{unreachable[0]} has no" if unreachable else "no VM has a"
            candidates = ", ".join(list(addresses)[:10])
            remedy = "add a VM, or probe a guest cluster with --lab; see `hvc labs`"
            if candidates:
                remedy = f"probe one of: {candidates}"
            raise Failure(Exit.REFUSED, f"{text} client endpoint", remedy)
        verdict = await _record(driver, names, seconds, interval_ms / 1000, write=not read_only)
        for name, stats in verdict.timeline.clients.items():
            row = _probe_row(stats, verdict.read_backs.get(name))
            click.echo(json.dumps(row) if as_json else _probe_line(row))
        for check in verdict.problems:
            click.echo(f"{check.outcome.value}: {check.name}: {describe_check(check)}", err=True)
        for note in verdict.timeline.notes:
            click.echo(f"note: {note}", err=True)
        return EXIT_STATUSES[verdict.outcome]

    return asyncio.run(work())


async def _record(driver: Driver, vms: list[str], seconds: float, interval_s: float, *, write: bool) -> RunVerdict:
    from orchestrator.clients.probe import EARLIER_RECORDS
    from orchestrator.observe.observer import Observer
    from orchestrator.recording.recorder import RunRecorder
    from runs.recording.groups import ClientChoice
    from runs.recording.limits import REQUEST_S
    from runs.recording.recorder import RecorderOptions

    clients = ClientChoice(only=vms, write=write, earlier_records=EARLIER_RECORDS)
    options = RecorderOptions("probe", interval_s=interval_s, planned_s=seconds, clients=clients)
    async with Observer(driver) as observer, RunRecorder([observer], options) as recorder:
        await asyncio.sleep(seconds)
        # A request that hangs has neither failed nor succeeded yet.
        ended_s = time.monotonic()
        stats = recorder.probe.stats.values()
        await recorder.probe.until(lambda: all(one.error or one.is_served_since(ended_s) for one in stats), REQUEST_S)
        await recorder.finish()
        return await recorder.verdict()


def _probe_row(seen: ClientStats, verdict: ReadBackResult | None) -> dict[str, Any]:
    def ms(gap: Gap | None) -> float | None:
        return None if gap is None else round(gap.seconds * 1000, 1)

    checked = verdict if verdict is not None and not verdict.error else None
    return {
        "vm": seen.vm,
        "answers": seen.successes,
        "failures": seen.failures,
        "acknowledged": 0 if verdict is None else verdict.acknowledged,
        "gaps_ms": [ms(gap) for gap in seen.joined_gaps()],
        "longest_gap_ms": ms(seen.longest),
        "open_gap_ms": ms(seen.open_gap),
        "error": None if seen.open_gap is None else seen.error or "no reply",
        "records": None if checked is None else checked.records,
        "fencing_tokens": None if checked is None else list(checked.fencing_tokens),
        "problems": [] if verdict is None else list(verdict.problems),
    }


def _probe_line(row: dict[str, Any]) -> str:
    gap = "no gap" if row["longest_gap_ms"] is None else f"longest gap {row['longest_gap_ms']} ms"
    if row["open_gap_ms"] is not None:
        gap += f", still down after {row['open_gap_ms']} ms ({row['error']})"
    checked = row["records"] is not None
    tokens = ", ".join(map(str, row["fencing_tokens"] or ())) or "none"
    chain = f"; {count(row['records'], 'record')} read back (fencing tokens: {tokens})" if checked else ""
    verdict = (
        f"; {'BROKEN' if checked else 'NOT VERIFIED'}: {'; '.join(row['problems'][:5])}" if row["problems"] else ""
    )
    replies, failures = count(row["answers"], "reply", "replies"), count(row["failures"], "failure")
    counts = f"{replies}, {failures}, {count(row['acknowledged'], 'write')} acknowledged"
    return f"{row['vm']}: {counts}, {gap}{chain}{verdict}"
