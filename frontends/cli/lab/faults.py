"""`hvc kill`, `start`, `freeze`, `thaw`, `break`, `stop`, `shutdown`, `wipe`, `cut`, `heal`, `bus`.

Each hands what was named to `orchestrator.operate.faults`, and prints one line that says what was done.
"""

from __future__ import annotations

import asyncio

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import LabSelector, lab_options, operate, print_result
from orchestrator.driver.driver import How, Way
from orchestrator.driver.state import Life, Role
from orchestrator.errors import Exit, Failure
from orchestrator.operate import faults

_NAMES = "NAME is a node (HyperV-1, or its number), san, witness, bus-A, bus-B or switch; any case."


@click.command(epilog=_NAMES)
@click.argument("name", shell_complete=complete.processes)
@lab_options
def kill(name: str, selector: LabSelector) -> None:
    """Kill a process at once, as a power cut would (SIGKILL).

    \b
    hvc kill HyperV-1
    hvc kill bus-A
    """
    print_result(selector, asyncio.run(faults.kill(selector.driver(), name)))


@click.command(epilog=_NAMES)
@click.argument("name", shell_complete=complete.processes)
@click.option("--rejoin-empty", is_flag=True, help="A node whose saved state is damaged joins without it.")
@click.option("--force-quorum", "-fq", is_flag=True, help="A node forms the cluster by itself, whatever the votes say.")
@click.option("--prevent-quorum", "-pq", is_flag=True, help="A node only joins a cluster, and never forms one.")
@click.option("--ignore-persistent-state", "-ips", is_flag=True, help="If it forms the cluster, groups stay offline.")
@click.option("--clear-quarantine", "-cq", is_flag=True, help="Let a quarantined node join, running already or not.")
@lab_options
def start(
    name: str,
    rejoin_empty: bool,
    force_quorum: bool,
    prevent_quorum: bool,
    ignore_persistent_state: bool,
    clear_quarantine: bool,
    selector: LabSelector,
) -> None:
    """Start a dead process again, and return when it serves.

    With --force-quorum the node's database becomes the cluster's: what other nodes agreed on without it is lost, and
    whoever is on another side yields to it. Start them with --prevent-quorum where they do not by themselves.

    \b
    hvc start HyperV-1
    hvc start HyperV-1 --force-quorum     the others are gone, and their votes with them
    """
    chosen = {
        How.REJOIN_EMPTY: rejoin_empty,
        How.FORCE_QUORUM: force_quorum,
        How.PREVENT_QUORUM: prevent_quorum,
        How.IGNORE_PERSISTENT_STATE: ignore_persistent_state,
    }
    wanted = [how for how, given in chosen.items() if given]
    if len(wanted) > 1:
        words = " and ".join(how.value[0] for how in wanted)
        raise Failure(Exit.USAGE, f"{words} contradict each other", "give one of them")
    how = wanted[0] if wanted else How.NORMAL
    if clear_quarantine:
        operate(selector, lambda observer: faults.clear_quarantine(observer, name, how))
    else:
        print_result(selector, asyncio.run(faults.start(selector.driver(), name, how)))


@click.command(epilog=_NAMES)
@click.argument("name", shell_complete=complete.processes)
@lab_options
def freeze(name: str, selector: LabSelector) -> None:
    """Freeze a process in its tracks, as a stalled machine would be (SIGSTOP)."""
    print_result(selector, asyncio.run(faults.freeze(selector.driver(), name)))


@click.command(epilog=_NAMES)
@click.argument("name", shell_complete=complete.processes)
@lab_options
def thaw(name: str, selector: LabSelector) -> None:
    """Let a frozen process go on (SIGCONT)."""
    print_result(selector, asyncio.run(faults.thaw(selector.driver(), name)))


@click.group("break")
def break_() -> None:
    """Break what is inside a node: a VM."""


@break_.command("vm")
@click.argument("vm", shell_complete=complete.groups)
@click.option("--crash", "how", flag_value="crash", default="crash", help="Its worker process dies (the default).")
@click.option("--hang", "how", flag_value="hang", help="Its guest hangs and gives no heartbeat.")
@click.option("--application", "how", flag_value="application", help="What it serves its clients with crashes.")
@click.option("--service", metavar="NAME", help="A service in it fails; that counts if it is monitored.")
@click.option("--os-corruption", "how", flag_value="os-corruption", help="On its disk: it crashes and boots no more.")
@click.option("--app-corruption", "how", flag_value="app-corruption", help="On its disk: what it serves with fails.")
@click.option("--virus", "how", flag_value="virus", help="On its disk: it answers wrongly, and infects its network.")
@click.option("--disk-full", "how", flag_value="disk-full", help="It takes no more records.")
@lab_options
def break_vm(vm: str, how: str, service: str | None, selector: LabSelector) -> None:
    """Break a VM; its policy says what the cluster makes of it.

    A restart of the VM mends it, unless it is on its disk: that goes with it to every node, and only `hvc restore vm`
    mends it.

    \b
    hvc break vm D1
    hvc break vm D1 --hang
    hvc break vm D1 --service spooler
    hvc break vm D1 --os-corruption
    """
    how = how if service is None else f"service:{service}"
    operate(selector, lambda observer: faults.break_vm(observer, vm, how))


@click.command()
@click.argument("node", shell_complete=complete.nodes)
@lab_options
def wipe(node: str, selector: LabSelector) -> None:
    """Empty the disk of a dead node: its saved state is gone, it will join as a new one."""
    print_result(selector, asyncio.run(faults.wipe(selector.driver(), node)))


_WIRES = "WIRE is bus, bus:A, peers, peers:NODE, array, array:PATH, network, network:NAME or witness."


@click.command(epilog=_WIRES)
@click.argument("node", shell_complete=complete.nodes)
@click.argument("wires", nargs=-1, required=True, metavar="WIRE...")
@click.option("--way", type=click.Choice([way.value for way in Way]), default="both", show_default=True)
@lab_options
def cut(node: str, wires: tuple[str, ...], way: str, selector: LabSelector) -> None:
    """Cut a node from wires. `--way out` loses what it sends, `--way in` what is sent to it.

    \b
    hvc cut HyperV-1 bus:A                one heartbeat network: nothing moves
    hvc cut HyperV-1 bus peers            a minority of one: its VMs stop and move
    hvc cut HyperV-1 array                no path to the LUNs: its VMs move, those on a volume stay
    hvc cut HyperV-1 network:Production   VMs with a card on it are live-migrated away
    """
    print_result(selector, asyncio.run(faults.cut(selector.driver(), node, wires, Way(way))))


@click.command(epilog=_WIRES)
@click.argument("node", required=False, shell_complete=complete.nodes)
@click.argument("links", nargs=-1, metavar="[LINK...]")
@click.option("--all", "all_nodes", is_flag=True, help="Restore every link of every node.")
@lab_options
def heal(node: str | None, links: tuple[str, ...], all_nodes: bool, selector: LabSelector) -> None:
    """Restore links that were cut.

    Without a LINK, all of the node's links are restored. This does not start or thaw any process.

    \b
    hvc heal HyperV-1 bus:A
    hvc heal --all
    """
    if all_nodes == (node is not None):
        raise Failure(Exit.USAGE, "heal needs either a node or --all", "try `hvc heal NODE` or `hvc heal --all`")
    if node is None:
        asyncio.run(_heal_all(selector))
    else:
        print_result(selector, asyncio.run(faults.heal(selector.driver(), node, links)))


async def _heal_all(selector: LabSelector) -> None:
    driver = selector.driver()
    for member in await driver.members():
        if member.role is not Role.NODE:
            continue
        try:
            print_result(selector, await faults.heal(driver, member.name))
        except Failure:
            if member.life is Life.RUNNING:
                raise
            click.echo(f"{member.name} skipped: it is {member.condition}")


@break_.command("resource")
@click.argument("resource")
@lab_options
def break_resource(resource: str, selector: LabSelector) -> None:
    """Have a resource of a role fail (Test-ClusterResourceFailure); its policies say what follows.

    \b
    hvc break resource "Shop web"
    hvc get resource                what has become of it
    """
    from orchestrator.operate import groups

    operate(selector, lambda observer: groups.fail(observer, resource))
