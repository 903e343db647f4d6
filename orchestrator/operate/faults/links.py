"""Cut, degrade and heal the links of a running lab, for commands and scenarios alike."""

import shlex
from collections.abc import Sequence

from model.cluster.definition import ClusterDefinition
from model.errors import Exit, Failure
from model.formats.wording import listed
from model.links.carried import carried_faults
from model.links.names import describe_effect
from model.links.table import LinkKind, LinkRule
from model.scenario.actions import describe_action
from model.scenario.faults import CutLinks, DegradeLinks, HealLinks, LinkFault, NamedLinksFault
from model.scenario.link_changes import rules_after
from model.scenario.targets import ALL_NODES, is_domain
from model.values import replace
from orchestrator.driver.driver import Driver, member
from orchestrator.driver.state import ProcessRole
from orchestrator.operate.done import OperationResult, nothing_changed

from .fault_domains import domain_named, other_site


async def inject(driver: Driver, fault: LinkFault, time_scale: float = 1.0) -> OperationResult:
    """Change the lab's table of link faults. `time_scale` multiplies the fault's times. Raises Failure."""
    from orchestrator.driver import link_sync  # imports gRPC, which would slow down `hvc --help`

    cluster = driver.definition
    if isinstance(fault, NamedLinksFault):
        fault = await _resolved(driver, fault)
    selected = fault.selected(cluster)
    reconnected = isinstance(fault, HealLinks) and await driver.reconnect(selected)
    changed = False

    def edit(rules: tuple[LinkRule, ...], now: int) -> tuple[LinkRule, ...]:
        nonlocal changed
        after = rules_after(cluster, rules, fault, now, time_scale)
        changed = after != rules
        return after

    before = await link_sync.change(driver, edit)
    match fault:
        case CutLinks():
            result = _cut_result(fault, _idle_links(cluster, before, fault), changed=changed)
            return replace(result, warnings=(*bypass_warnings(driver, fault), *_unused_warnings(cluster, selected)))
        case HealLinks():
            idle = [] if reconnected else _idle_links(cluster, before, fault)
            return _heal_result(fault, idle, changed=changed or reconnected)
        case DegradeLinks():
            result = _degrade_result(fault, selected, changed=changed)
            return replace(result, warnings=(*bypass_warnings(driver, fault), *_unused_warnings(cluster, selected)))
        case _:
            return OperationResult(describe_action(fault), changed=changed)


def bypass_warnings(driver: Driver, fault: CutLinks | DegradeLinks) -> tuple[str, ...]:
    """Return a warning if the fault acts on a VM network, and the lab has groups whose traffic bypasses it.

    Groups on other nodes count too, because they may move while the fault lasts.
    """
    from orchestrator.operate.nested.drivers import nested_drivers  # imports gRPC, which would slow down `hvc --help`

    selected = fault.selected(driver.definition)
    for node in {rule.node for rule in selected}:
        selected += carried_faults(driver.definition.cluster_networks, node, selected, dead_buses=())
    if not any(rule.kind is LinkKind.NETWORK for rule in selected):
        return ()
    bypassing = [group.name for group in driver.definition.groups if group.resources]
    for nested in nested_drivers(driver):
        bypassing += [node.name for node in nested.definition.nodes]
    if not bypassing:
        return ()
    return (f"faults of a VM network are not emulated for the traffic of roles and guest nodes: {listed(bypassing)}",)


def _unused_warnings(cluster: ClusterDefinition, selected: Sequence[LinkRule]) -> list[str]:
    """Return a warning for each network of a fault that has no traffic, unless the fault is one of all networks."""
    buses: set[str] = set()
    for rule in selected:
        if rule.kind is LinkKind.BUS and len(rule.ends) < len(cluster.buses):
            buses.update(rule.ends)
    return [
        f"{network.name} carries nothing, so this has no effect; if storage lies on it, set `carries` in the lab file"
        for network in cluster.cluster_networks
        if network.bus in buses and not network.is_in_use
    ]


async def catch_up(driver: Driver) -> None:
    """Tell nodes that were just started or thawed about the changes that they have missed."""
    if driver.link_store.file is None or driver.link_store.read().version:
        from orchestrator.driver import link_sync  # imports gRPC, which a lab without link faults does not need here

        await link_sync.catch_up(driver)


async def _resolved(driver: Driver, fault: NamedLinksFault) -> NamedLinksFault:
    """Return the fault with its target spelled as in the lab. Raises Failure if it does not fit the lab."""
    if is_domain(fault.target):
        if isinstance(fault, CutLinks | DegradeLinks) and fault.direction != "both":
            text = f"a fault of {fault.target} always affects both directions"
            raise Failure(Exit.USAGE, text, "omit the direction")
        target = domain_named(driver, fault.target)
        return replace(fault, target=target, links=other_site(driver, target, fault.links))
    means_all = {"", ALL_NODES} - {node.name.lower() for node in driver.definition.nodes}
    if fault.target.lower() in means_all and not isinstance(fault, CutLinks):
        fault = replace(fault, target="")
    else:
        fault = replace(fault, target=(await member(driver, fault.target, ProcessRole.NODE)).name)
    if isinstance(fault, CutLinks) and not fault.links:
        remedy = f"to isolate it: `hvc cut {fault.target} bus`"
        raise Failure(Exit.USAGE, f"no link of {fault.target} was named", remedy)
    if not isinstance(fault, HealLinks):
        fault.require_links(driver.definition)
    return fault


def _idle_links(cluster: ClusterDefinition, rules: tuple[LinkRule, ...], fault: CutLinks | HealLinks) -> list[str]:
    """Return the fault's links that it left as they were. No rule has expired, so the time does not matter."""
    return [link for link in fault.links if rules_after(cluster, rules, replace(fault, links=(link,)), 0) == rules]


def _cut_result(fault: CutLinks, idle: Sequence[str], *, changed: bool) -> OperationResult:
    name = fault.target
    if is_domain(name):
        if not changed:
            return nothing_changed(f"{name} has no such link left to cut")
        text = f"{name} cut from {fault.links[0]}" if fault.links else f"{name} cut off"
        return OperationResult(text, "repair it", shlex.join(["hvc", "heal", name, *fault.links]))
    suffix = "" if fault.direction == "both" else f" ({fault.direction})"
    if not changed:
        return nothing_changed(f"{name} is already cut from {', '.join(idle)}{suffix}")
    if idle:
        suffix += f"; it was already cut from {', '.join(idle)}"
    links = ", ".join(link for link in fault.links if link not in idle)
    return OperationResult(f"{name} cut from {links}{suffix}", "repair it", f"hvc heal {name}")


def _heal_result(fault: HealLinks, idle: Sequence[str], *, changed: bool) -> OperationResult:
    if is_domain(fault.target):
        names = (fault.target, *fault.links)
        if not changed:
            return nothing_changed(f"no link was cut or degraded at {' or '.join(names)}")
        return OperationResult(f"{' and '.join(names)} healed")
    intact = f"no link to {', '.join(idle)} was cut or degraded" if idle else "no link was cut or degraded"
    if not changed:
        return nothing_changed(f"{intact} at {fault.target or 'any node'}")
    links = ", ".join(link for link in fault.links if link not in idle) or "all links"
    return OperationResult(f"{fault.target or 'all nodes'} healed: {links}" + (f"; {intact}" if idle else ""))


def _degrade_result(fault: DegradeLinks, selected: Sequence[LinkRule], *, changed: bool) -> OperationResult:
    subject = f"{fault.target or 'all nodes'} to {', '.join(fault.links) or 'everything else'}"
    if not selected:
        return nothing_changed(f"there is no link from {subject}")
    effect = describe_effect(replace(selected[0], impairment=fault.impairment()))
    if not changed:
        return nothing_changed(f"{subject} already has {effect}")
    undo = shlex.join(["hvc", "heal", fault.target or ALL_NODES, *fault.links])
    return OperationResult(f"{subject}: {effect}", "end it", undo)
