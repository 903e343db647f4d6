"""Collects the state of a simulated lab for `model.status.health`, using the same views that real nodes report."""

from collections.abc import Callable, Mapping
from typing import Final

from model.cluster.vocabulary import US_PER_MS
from model.links.names import describe_cut_links
from model.links.table import LinkKind
from model.status import health, served
from model.status.cluster_view import ClusterView
from model.values import replace
from sim.world.machine import Machine

from .lab import CheckedWorld

CHECK_STEP_US: Final = 2 * US_PER_MS
"""How far the simulation runs between two looks at an unfinished client check."""


def cluster_view(world: CheckedWorld) -> ClusterView:
    """Return what the nodes of one simulated cluster report. Dead and frozen nodes report nothing."""
    views = {host.node: host.view(brief=True) for host in _running(world)}
    if (best := ClusterView(world.definition, views).best) is not None:
        host = world.machines[best.node]
        views[best.node] = host.view()
    return ClusterView(world.definition, views)


def _running(world: CheckedWorld) -> list[Machine]:
    return [machine for machine in world.machines.values() if machine.alive and not machine.frozen]


def lab_state(world: CheckedWorld, client_errors: Mapping[str, str]) -> health.LabState:
    """Return the state of one simulated cluster, with the given result of a client check."""
    stopped = stopped_processes(world)
    cuts = describe_cut_links(world.definition, world.link_table.rules)
    return health.LabState(cluster_view(world), stopped, world.array.alive, client_errors, cut_links=cuts)


def stopped_processes(world: CheckedWorld) -> dict[str, str]:
    """Return the state of each process that is "dead" or "frozen", by its name."""
    machines, running = world.machines.values(), _running(world)
    services = {f"bus-{name}": alive for name, alive in world.network.buses.items()} | {"san": world.array.alive}
    if world.definition.file_witness is not None:
        services["witness"] = world.share.server not in world.share.dead
    stopped = {name: "dead" for name, alive in services.items() if not alive}
    stopped |= {machine.name: "frozen" if machine.alive else "dead" for machine in machines if machine not in running}
    return stopped


def checked_state(world: CheckedWorld, run_until: Callable[[int], None]) -> health.LabState:
    """Return the state of one simulated cluster after a client check, as `hvc status` would find it.

    The check takes virtual time, which `run_until` advances: milliseconds, or the check's timeout if a VM is stalled.
    """
    state = lab_state(world, {})
    names = served.groups_to_check(state.cluster)
    roles = {group.name for group in world.definition.groups if group.resources}
    errors = {name: error for name in names if name in roles and (error := _role_error(world, name))}
    check = world.clients.check(name for name in names if name not in roles)
    deadline = world.now + served.CHECK_TIMEOUT_US
    while check.waiting and world.now < deadline:
        run_until(world.now + CHECK_STEP_US)
    return replace(state, client_errors=errors | world.clients.end_check(check))


def _role_error(world: CheckedWorld, name: str) -> str:
    """Return why a role would fail the client check, or "". A simulated role has no service that could be asked."""
    host = next((machine for machine in _running(world) if machine.monitor.online(name)), None)
    if host is None or host.monitor.has_dead_resource(name):
        return "its service is not running"
    has_path = any(link.works and not link.held and not link.redirected for link in host.links.values())
    if not has_path or world.shaper.worst_delay_us(LinkKind.ARRAY, node=host.node) > served.CHECK_TIMEOUT_US:
        return served.NO_REPLY
    return ""
