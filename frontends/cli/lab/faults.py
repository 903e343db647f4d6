"""The commands that inject and repair faults. They are derived from `model.scenario.faults`.

Only irregular options are written here: flags that select a value of a field, and `heal --all`.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, get_args

import click

from frontends.cli.terminal.groups import SuggestingGroup
from frontends.cli.terminal.operations import add_commands, command
from frontends.cli.terminal.options import LabSelector, current_driver, operate, print_result
from model.cluster.definition import ClusterDefinition
from model.errors import Exit, Failure
from model.links.names import link_kind
from model.operations import Ref
from model.scenario.faults import (
    BreakVm,
    CutLinks,
    Fault,
    FreezeProcess,
    HealLinks,
    KillProcess,
    NamedLinksFault,
    StartOption,
    StartProcess,
    TargetedFault,
    ThawProcess,
    WipeNode,
    interactive_faults,
)
from model.scenario.targets import TargetKind, is_domain, target_kind
from model.values import replace
from orchestrator.driver.driver import Driver, member
from orchestrator.driver.state import ProcessRole
from orchestrator.operate.faults import commands, fault_domains, injection

_EXPLAINED: Final = {
    Ref.PROCESS: "NAME",
    Ref.PROCESS_OR_DOMAIN: "NAME",
    Ref.NODE_OR_DOMAIN: "NODE",
    Ref.LINK: "LINK",
    Ref.GUESTS: "VM",
}
"""The arguments whose forms the help lists."""
_WITH_SEVERAL_TARGETS: Final = (KillProcess, StartProcess, FreezeProcess, ThawProcess, WipeNode, BreakVm)


def inject(selector: LabSelector, fault: Fault, _wait_s: float | None = None) -> None:
    """Inject a fault into the selected lab and print the result. Raises Failure."""
    print_result(selector, asyncio.run(commands.inject(fault, selector.driver())))


def _inject_observed(selector: LabSelector, fault: Fault) -> None:
    operate(selector, lambda observer: commands.inject(fault, observer.driver, observer))


async def _prepare_targets(driver: Driver, chosen: Sequence[TargetedFault]) -> None:
    """Raise Failure for a misspelt target before the first is touched. Halt the targets of a kill together."""
    if isinstance(chosen[0], KillProcess):
        await fault_domains.halt_targets(driver, [fault.target for fault in chosen])
        return
    for fault in chosen[1:]:
        if isinstance(fault, BreakVm):
            driver.known_layout.find("VM", fault.target, [group.name for group in driver.definition.groups])
        elif isinstance(fault, WipeNode):
            await member(driver, fault.target, ProcessRole.NODE)
        elif target_kind(fault.target) not in (TargetKind.DOMAIN, TargetKind.ALL_NODES):
            await member(driver, fault.target)


def _take_each[FaultT: TargetedFault](
    selector: LabSelector, chosen: Sequence[FaultT], take: Callable[[FaultT], None]
) -> None:
    """Take each target, as Docker does, also after one is refused. Raises Failure with all refusals at the end."""
    if len(chosen) > 1:
        driver = current_driver(selector) if isinstance(chosen[0], BreakVm) else selector.driver()
        asyncio.run(_prepare_targets(driver, chosen))
    refusals = []
    for fault in chosen:
        try:
            take(fault)
        except Failure as error:
            if error.status is not Exit.REFUSED:
                raise
            refusals.append(error)
    if refusals:
        raise refusals[0].reworded("; ".join(refusal.text for refusal in refusals), refusals[0].remedy)


def _inject_each(selector: LabSelector, chosen: Sequence[TargetedFault], _wait_s: None = None) -> None:
    _take_each(selector, chosen, partial(inject, selector))


def _for_each_node(cluster: ClusterDefinition, fault: NamedLinksFault) -> list[NamedLinksFault]:
    """Return a fault for each node of `NODE... LINK...`, where the parser has taken further nodes for links."""
    nodes = {node.name.lower() for node in cluster.nodes} | {str(node.id) for node in cluster.nodes}
    targets = [fault.target]
    links = list(fault.links)
    while links and links[0].lower() in nodes and link_kind(links[0]) is None:
        targets.append(links.pop(0))
    if len(targets) == 1 or is_domain(fault.target):
        return [fault]
    if not links and not isinstance(fault, HealLinks):
        between = f"hvc {fault.NAME} {targets[0]} route:{targets[1]}"
        raise Failure(Exit.USAGE, "no link was named", f"add one, such as bus or array; between two nodes: `{between}`")
    for target in targets:  # before the first is touched
        CutLinks(target, tuple(links)).require_links(cluster)
    return [replace(fault, target=target, links=tuple(links)) for target in targets]


def _change_links(selector: LabSelector, fault: NamedLinksFault, _wait_s: None = None) -> None:
    if fault.links and link_kind(fault.links[0]) is None:
        _inject_each(selector, _for_each_node(selector.driver().definition, fault))
    else:
        inject(selector, fault)


def _command(
    kind: type[Fault], *options: Any, run: Callable[..., None] | None = None, without: str = ""
) -> click.Command:
    several = "target" if kind in _WITH_SEVERAL_TARGETS else ""
    is_of_links = issubclass(kind, NamedLinksFault)
    if run is None and is_of_links:
        run = _change_links
    elif run is None:
        run = _inject_each if several else inject
    derived = command(kind, *options, run=run, without=without, several=several)
    notes = [f"{_EXPLAINED[field.ref]}: {field.description}" for field in kind.fields() if field.ref in _EXPLAINED]
    if several or is_of_links:
        notes.append(
            "With several targets, all names are checked first. Each is then taken, also if another is refused."
        )
    derived.epilog = "\n\n".join(notes) or None
    return derived


def __getattr__(name: str) -> click.Command:
    """Return a command without irregular options, such as `kill`, when `frontends.cli` loads it."""
    for kind in interactive_faults().values():
        if kind.SPEC.command == name:
            return _command(kind)
    raise AttributeError(f"no fault has the command {name!r}")


def _start(
    selector: LabSelector, chosen: list[StartProcess], _wait_s: None, *, clear_quarantine: bool, **flags: bool
) -> None:
    modes = [mode for mode in get_args(StartOption) if flags.get(mode.replace("-", "_"))]
    if len(modes) > 1:
        given = " and ".join(f"--{mode}" for mode in modes)
        raise Failure(Exit.USAGE, f"{given} cannot be combined", "use only one")
    if len(chosen) > 1 and modes == ["force-quorum"]:
        raise Failure(Exit.USAGE, "--force-quorum is for one node", "force one, and then start the others")
    if modes:
        chosen = [replace(fault, mode=modes[0]) for fault in chosen]
    _take_each(selector, chosen, partial(_start_one, selector, clear_quarantine=clear_quarantine))


def _start_one(selector: LabSelector, fault: StartProcess, *, clear_quarantine: bool) -> None:
    if clear_quarantine:
        operate(selector, lambda observer: injection.clear_quarantine(observer, fault.target, fault.mode))
    else:
        _inject_observed(selector, fault)


start = _command(
    StartProcess,
    click.option("--rejoin-empty", is_flag=True, help="Discard the node's damaged state and rejoin."),
    click.option("--force-quorum", is_flag=True, help="Form the cluster even if there are not enough votes."),
    click.option("--prevent-quorum", is_flag=True, help="Only join an existing cluster; never form one."),
    click.option("--ignore-persistent-state", is_flag=True, help="Leave groups offline when the cluster forms."),
    click.option(
        "--clear-quarantine", is_flag=True, help="End the node's quarantine. This also works on a running node."
    ),
    run=_start,
    without="mode",
)


def _heal(selector: LabSelector, fault: HealLinks, _wait_s: None, *, all_nodes: bool) -> None:
    if all_nodes == bool(fault.target):
        raise Failure(Exit.USAGE, "heal needs either a node or --all", "try `hvc heal NODE` or `hvc heal --all`")
    _change_links(selector, fault)


heal = _command(
    HealLinks,
    click.option("--all", "all_nodes", is_flag=True, help="Restore every link, and undo what a killed run has left."),
    run=_heal,
)


def _break_vm(selector: LabSelector, chosen: list[BreakVm], _wait_s: None, *, how: str, service: str | None) -> None:
    how = how if service is None else f"service:{service}"
    _take_each(selector, [replace(fault, fault=how) for fault in chosen], partial(_inject_observed, selector))


break_vm = _command(
    BreakVm,
    click.option("--crash", "how", flag_value="crash", default="crash", help="Kill the VM's worker process (default)."),
    click.option("--hang", "how", flag_value="hang", help="Hang the guest OS, which stops its heartbeat."),
    click.option("--application", "how", flag_value="application", help="Crash the application in the VM."),
    click.option(
        "--service", metavar="NAME", help="Fail a guest service. The cluster reacts only if the service is monitored."
    ),
    click.option("--os-corruption", "how", flag_value="os-corruption", help="Corrupt the OS, so the VM cannot boot."),
    click.option("--app-corruption", "how", flag_value="app-corruption", help="Corrupt the application's files."),
    click.option(
        "--virus",
        "how",
        flag_value="virus",
        help="Infect the VM with a virus that corrupts its replies and spreads to other VMs on its network.",
    ),
    click.option("--disk-full", "how", flag_value="disk-full", help="Fill the VM's disk, so writes fail."),
    run=_break_vm,
    without="fault",
)


def _group(group: click.Group) -> click.Group:
    """Add the commands of the faults and operations that belong to a group."""
    for kind in interactive_faults().values():
        parent, _, name = kind.SPEC.command.rpartition(" ")
        if parent == group.name and name not in group.commands:
            group.add_command(_command(kind))
    add_commands(group)
    return group


break_ = _group(
    SuggestingGroup("break", [break_vm], help="Inject a fault into a VM, a resource, a migration or a volume.")
)
guests = _group(SuggestingGroup("guests", help="Inject a fault into several VMs at once."))
