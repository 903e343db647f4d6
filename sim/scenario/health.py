"""Collects the state of a simulated lab for `model.cluster.health`, using the same views that real nodes report."""

from __future__ import annotations

from model.cluster import health
from model.cluster.vocabulary import NodeStatus
from model.storage.space import remedy
from node.core.interface.view import View
from node.core.status import view_of
from sim.checkers.lab import Lab
from sim.world.machine import Machine


def lab_state(world: Lab) -> health.LabState:
    """Return the state of one simulated cluster. Dead and frozen nodes report nothing."""
    machines = world.machines.values()
    running = [machine for machine in machines if machine.alive and not machine.frozen]
    views = {machine: view_of(machine.core, machine.clock(), brief=True) for machine in running}
    best = max(running, key=lambda machine: _rank(machine, views[machine]), default=None)
    reports = {
        machine.name: health.NodeReport(
            view.service.name,
            frozenset(run.group for run in view.runs if run.phase == "RUNNING"),
            frozenset(run.group for run in view.runs if run.disk_full),
            frozenset(run.group for run in view.runs if run.phase == "PAUSED"),
        )
        for machine, view in views.items()
    }
    services = {f"bus-{name}": alive for name, alive in world.network.buses.items()} | {"san": world.array.alive}
    if world.definition.file_witness is not None:
        services["witness"] = world.share.server not in world.share.dead
    stopped = {name: "dead" for name, alive in services.items() if not alive}
    stopped |= {machine.name: "frozen" if machine.alive else "dead" for machine in machines if machine not in running}
    errors = {name: error for host in running for name in host.guests if (error := client_error(world, host, name))}
    view = None if best is None else _cluster_view(world, view_of(best.core, best.clock()))
    return health.LabState(world.definition, view, reports, stopped, world.array.alive, errors)


def _rank(machine: Machine, view: View) -> tuple[bool, int, bool, int]:
    return health.view_rank(quorum=view.quorum, term=view.term, leads=view.leader == machine.node, commit=view.commit)


def _cluster_view(world: Lab, view: View) -> health.ClusterView:
    name_of = world.definition.node_name
    return health.ClusterView(
        view.quorum,
        tuple(
            health.NodeRecord(
                n.name, n.state.name, n.weight, n.dynamic_weight, n.outside, n.status is NodeStatus.QUARANTINED
            )
            for n in view.nodes
        ),
        tuple(health.GroupRecord(g.name, g.state.name, name_of(g.owner), g.desired_online) for g in view.groups),
        witness_votes=None if view.witness_lun is None and view.file_witness is None else view.witness_dynamic_weight,
        forced=view.forced,
        disk_only=view.disk_only,
        full_volumes=tuple((v.name, remedy(v.name, v.space)) for v in view.volumes if v.space.full),
    )


def client_error(world: Lab, host: Machine, name: str) -> str:
    """Return why a client cannot use the VM `name` on `host`, or "" if it can."""
    vm = host.guests[name]
    if world.clients.serving.get(name) != (vm.fencing_token, host.node):
        return "its address is not announced"
    if not host.cables.carries(name):
        return f"its network is disconnected on {host.name}"
    if vm.guest.suspended:
        return "it is paused because its volume is full"
    return "" if vm.injected.serves else "its guest fails requests"
