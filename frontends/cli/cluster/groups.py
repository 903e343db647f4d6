"""`hvc move`, `cancel-move`, `move-csv`, `online`, `offline`, `fail`, `pause`, `resume`, `probe`.

Each hands its arguments to `orchestrator.operate`, and prints what came of it.
"""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import SECONDS, WAIT, Choice, lab_options, operate, progress
from orchestrator.errors import Exit, Failure

if TYPE_CHECKING:
    from orchestrator.clients.journal_check import Verdict
    from orchestrator.clients.probe import Gap, Seen


@click.command()
@click.argument("resource")
@lab_options
def fail(resource: str, choice: Choice) -> None:
    """Have a resource of a role fail (Test-ClusterResourceFailure); its policies say what follows.

    \b
    hvc fail "Shop web"
    hvc get resource                what has become of it
    """
    from orchestrator.operate import groups

    operate(choice, lambda observer: groups.fail(observer, resource))


_KIND = click.option(
    "--kind", type=click.Choice(["group", "resource"]), help="What has that name; whichever does, if left out."
)


@click.command()
@click.argument("vm", shell_complete=complete.groups)
@click.option(
    "--to",
    "--node",
    "target",
    metavar="NODE",
    shell_complete=complete.nodes,
    help="Where to; the best node if left out.",
)
@click.option(
    "--type",
    "how",
    type=click.Choice(["live", "quick", "shutdown", "shutdown-force", "turn-off", "offline-action"]),
    default="live",
    show_default=True,
    help="live: its memory travels while it runs; quick: it is saved and goes on there; after the others it boots. "
    "offline-action: as its policy says.",
)
@click.option("--ignore-locked", is_flag=True, help="Although its policy locks it from moving.")
@click.option("--cancel", is_flag=True, help="End its live migration instead; the same as `hvc cancel-move`.")
@WAIT
@lab_options
def move(
    vm: str, target: str | None, how: Any, ignore_locked: bool, cancel: bool, wait_s: float | None, choice: Choice
) -> None:
    """Move a VM to another node, planned. Live: its clients wait for some hundredths of a second, and see no error.

    VMs that an affinity rule keeps with it (same-node) go along, and the answer names them.

    \b
    hvc move D1 --to HyperV-2
    hvc move D1 --type quick        it is saved on its disk, and goes on from that on the best of the other nodes
    hvc move D1 --type shutdown     it boots again there
    """
    from orchestrator.operate import groups

    if cancel:
        operate(choice, lambda observer: groups.cancel_move(observer, vm))
    else:
        operate(choice, lambda observer: groups.move(observer, vm, target, how, ignore_locked, wait_s, progress))


@click.command("move-csv")
@click.argument("volume")
@click.option(
    "--to",
    "--node",
    "target",
    metavar="NODE",
    shell_complete=complete.nodes,
    help="Which node is to coordinate it; the best if left out.",
)
@lab_options
def move_csv(volume: str, target: str | None, choice: Choice) -> None:
    """Let another node coordinate a shared volume; its VMs notice nothing.

    \b
    hvc move csv Volume1 --to HyperV-2
    """
    from orchestrator.operate import groups

    operate(choice, lambda observer: groups.move_volume(observer, volume, target))


@click.command("cancel-move")
@click.argument("vm", shell_complete=complete.groups)
@lab_options
def cancel_move(vm: str, choice: Choice) -> None:
    """End a live migration that is under way or queued; the VM stays where it is."""
    from orchestrator.operate import groups

    operate(choice, lambda observer: groups.cancel_move(observer, vm))


@click.command()
@click.argument("vm", shell_complete=complete.groups)
@_KIND
@WAIT
@lab_options
def online(vm: str, kind: Any, wait_s: float | None, choice: Choice) -> None:
    """Bring a VM, a group or a resource online again that an operator took offline.

    A resource brings along what it depends on.
    """
    from orchestrator.operate import groups

    operate(choice, lambda observer: groups.online(observer, vm, kind, wait_s))


@click.command()
@click.argument("vm", shell_complete=complete.groups)
@_KIND
@WAIT
@lab_options
def offline(vm: str, kind: Any, wait_s: float | None, choice: Choice) -> None:
    """Take a VM offline as its offline_action says (saved, usually), or a group or a resource.

    Only `hvc online` brings it back. A resource takes along what depends on it.
    """
    from orchestrator.operate import groups

    operate(choice, lambda observer: groups.offline(observer, vm, kind, wait_s))


@click.command()
@click.argument("node", shell_complete=complete.nodes)
@click.option("--drain", is_flag=True, help="Move away the VMs it has.")
@click.option("--force", is_flag=True, help="With --drain: turn off what no other node can take.")
@click.option(
    "--to",
    "--target",
    "target",
    metavar="NODE",
    shell_complete=complete.nodes,
    help="With --drain: who gets whatever it can take.",
)
@WAIT
@lab_options
def pause(node: str, drain: bool, force: bool, target: str | None, wait_s: float | None, choice: Choice) -> None:
    """Let a node take no VM until it is resumed. It keeps its vote, and the VMs it has unless it is drained.

    A drain is done when this returns, however long it takes: then the host may be restarted. With --wait it may not be;
    the cmdlet Suspend-ClusterNode never waits unless it is told to.

    \b
    hvc pause HyperV-2 --drain
    """
    from orchestrator.operate import nodes

    operate(choice, lambda observer: nodes.pause(observer, node, drain, force, target, wait_s))


@click.command()
@click.argument("node", shell_complete=complete.nodes)
@click.option(
    "--failback",
    type=click.Choice(["none", "immediate", "policy"]),
    default="none",
    show_default=True,
    help="What a drain moved away: stays, returns at once, or as its policy says.",
)
@WAIT
@lab_options
def resume(node: str, failback: Any, wait_s: float | None, choice: Choice) -> None:
    """Let a paused node take VMs again.

    A failback is complete when this returns, however long it takes; with --wait it may not be.
    """
    from orchestrator.operate import nodes

    operate(choice, lambda observer: nodes.resume(observer, node, failback, wait_s))


@click.command()
@click.argument("vms", nargs=-1)
@click.option("--seconds", type=SECONDS, default=10.0, show_default=True, help="How long to ask.")
@click.option("--interval-ms", type=SECONDS, default=20.0, show_default=True, help="Between two requests per VM.")
@click.option("--read-only", is_flag=True, help="Only GET /; verify nothing.")
@click.option("--json", "as_json", is_flag=True, help="For scripts.")
@lab_options
def probe(
    vms: tuple[str, ...], seconds: float, interval_ms: float, read_only: bool, as_json: bool, choice: Choice
) -> int:
    """Be a client of VMs (all if none is named): measure downtime, then verify every acknowledged write.

    A gap is a time in which requests fail, or one request takes half a second or more. A gap that has not ended when
    the probe does is reported too. Of the records that were there before the probe, the last 10,000 are verified.

    Exit status 1 if an acknowledged write is lost, the chain is broken, a generation falls, the journal cannot be read,
    or no request succeeded.

    \b
    hvc probe D1 --seconds 30        and in another terminal: hvc kill HyperV-1
    """

    async def work() -> int:
        from orchestrator.clients.probe import STALL_S, Probe
        from orchestrator.operate.groups import group_name

        driver = choice.driver()
        addresses = (await driver.addresses()).vms
        names = [group_name(driver.definition, vm) for vm in vms] or list(addresses)
        silent = [name for name in names if name not in addresses]
        if silent or not names:
            text = f"{silent[0]} has no" if silent else "no VM has a"
            some = ", ".join(list(addresses)[:10])
            there = f"ask {some}" if some else "ask the roles of a guest cluster, which `hvc labs` names"
            raise Failure(Exit.REFUSED, f"{text} journal that clients reach", there)
        targets = {name: addresses[name] for name in names}
        async with Probe(targets, interval_ms / 1000, write=not read_only, stall_s=STALL_S) as client:
            await client.run(seconds)
            broken = False
            for name in names:
                row = _probe_row(client.seen[name], None if read_only else await client.verify(name))
                broken = broken or bool(row["problems"]) or not row["answers"]
                click.echo(json.dumps(row) if as_json else _probe_line(row))
        return Exit.FAILED if broken else Exit.OK

    return asyncio.run(work())


def _probe_row(seen: Seen, verdict: Verdict | None) -> dict[str, Any]:
    def ms(gap: Gap | None) -> float | None:
        return None if gap is None else round(gap.seconds * 1000, 1)

    checked = verdict if verdict is not None and verdict.complete else None
    return {
        "vm": seen.vm,
        "answers": seen.answers,
        "failures": seen.failures,
        "acknowledged": 0 if verdict is None else verdict.acknowledged,
        "gaps_ms": [ms(gap) for gap in (*seen.gaps, seen.open_gap) if gap is not None],
        "longest_gap_ms": ms(seen.longest),
        "open_gap_ms": ms(seen.open_gap),
        "error": None if seen.open_gap is None else seen.error or "no reply",
        "records": None if checked is None else checked.records,
        "generations": None if checked is None else list(checked.generations),
        "problems": [] if verdict is None else list(verdict.problems),
    }


def _probe_line(row: dict[str, Any]) -> str:
    gap = "no gap" if row["longest_gap_ms"] is None else f"longest gap {row['longest_gap_ms']} ms"
    if row["open_gap_ms"] is not None:
        gap += f", still not served after {row['open_gap_ms']} ms ({row['error']})"
    checked = row["records"] is not None
    chain = f", {row['records']} records in generations {row['generations']}" if checked else ""
    verdict = f" {'BROKEN' if checked else 'NOT VERIFIED'}: {'; '.join(row['problems'][:5])}" if row["problems"] else ""
    counts = f"{row['answers']} answers, {row['failures']} failures, {row['acknowledged']} acknowledged"
    return f"{row['vm']}: {counts}, {gap}{chain}{verdict}"
