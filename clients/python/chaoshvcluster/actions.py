"""Every fault and every request of an operator. Written by `make client`; changes are lost."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Literal

from chaoslib.types import Configuration

from hvcluster_client.calls import Answer

from .labs import lab

__all__ = [
    "add_node",
    "break_vm",
    "cancel_move",
    "clear_disk_reservation",
    "clear_node",
    "clear_quarantine",
    "cut",
    "fail_resource",
    "freeze",
    "heal",
    "kill",
    "move",
    "move_csv",
    "offline",
    "online",
    "pause",
    "remove_affinity_rule",
    "remove_node",
    "resume",
    "set_affinity_rule",
    "set_cluster",
    "set_group",
    "set_node",
    "set_quorum",
    "shutdown",
    "start",
    "stop",
    "thaw",
    "update",
    "wipe",
]


def kill(name: str, configuration: Configuration = None) -> Answer:
    """Kill a process at once, as a power cut would (SIGKILL).

    `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
    """
    return lab(configuration).kill(name=name)


def start(
    name: str,
    *,
    how: Literal["normal", "rejoin-empty", "force-quorum", "prevent-quorum", "ignore-persistent-state"] = "normal",
    configuration: Configuration = None,
) -> Answer:
    """Start a dead process again, and return when it serves.

    `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
    """
    return lab(configuration).start(name=name, how=how)


def freeze(name: str, configuration: Configuration = None) -> Answer:
    """Freeze a process in its tracks, as a stalled machine would be (SIGSTOP).

    `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
    """
    return lab(configuration).freeze(name=name)


def thaw(name: str, configuration: Configuration = None) -> Answer:
    """Let a frozen process go on (SIGCONT).

    `name`: A node (its name or number), san, witness, bus-A, bus-B or switch; any case.
    """
    return lab(configuration).thaw(name=name)


def stop(name: str, configuration: Configuration = None) -> Answer:
    """Stop a node politely: its VMs move to other nodes first.

    `name`: A node: its name in any case, or its number.
    """
    return lab(configuration).stop(name=name)


def shutdown(name: str, configuration: Configuration = None) -> Answer:
    """Shut a host down: its VMs are migrated first or, without drain_on_shutdown, saved; then its process
    ends.

    `name`: A node: its name in any case, or its number.
    """
    return lab(configuration).shutdown(name=name)


def wipe(name: str, configuration: Configuration = None) -> Answer:
    """Empty the disk of a dead node: its saved state is gone, and it joins as a new one.

    `name`: A node: its name in any case, or its number.
    """
    return lab(configuration).wipe(name=name)


def cut(
    name: str, *, wires: Sequence[str], way: Literal["both", "out", "in"] = "both", configuration: Configuration = None
) -> Answer:
    """Cut a node from wires. `out` loses what it sends, `in` what is sent to it.

    `name`: A node: its name in any case, or its number.
    `wires`: Of bus, bus:A, peers, peers:NODE, array, array:PATH, network, network:NAME and witness.
    """
    return lab(configuration).cut(name=name, wires=wires, way=way)


def heal(name: str, *, wires: Sequence[str] = (), configuration: Configuration = None) -> Answer:
    """Heal wires of a node; all of them when none is named.

    `name`: A node: its name in any case, or its number.
    `wires`: Of bus, bus:A, peers, peers:NODE, array, array:PATH, network, network:NAME and witness.
    """
    return lab(configuration).heal(name=name, wires=wires)


def clear_quarantine(
    name: str,
    *,
    how: Literal["normal", "rejoin-empty", "force-quorum", "prevent-quorum", "ignore-persistent-state"] = "normal",
    configuration: Configuration = None,
) -> Answer:
    """Let a quarantined node join the cluster; it is started if it is dead.

    `name`: A node: its name in any case, or its number.
    """
    return lab(configuration).clear_quarantine(name=name, how=how)


def pause(
    name: str,
    *,
    drain: bool = False,
    force: bool = False,
    to: str | None = None,
    wait_s: float | None = None,
    configuration: Configuration = None,
) -> Answer:
    """Let a node take no VM until it is resumed. It keeps its vote, and the VMs it has unless it is drained.

    `name`: A node: its name in any case, or its number.
    `drain`: Move away the VMs it has.
    `force`: With `drain`: turn off what no other node can take.
    `to`: With `drain`: who gets whatever it can take.
    `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
    done.
    """
    return lab(configuration).pause(name=name, drain=drain, force=force, to=to, wait_s=wait_s)


def resume(
    name: str,
    *,
    failback: Literal["none", "immediate", "policy"] = "none",
    wait_s: float | None = None,
    configuration: Configuration = None,
) -> Answer:
    """Let a paused node take VMs again, and wait for the failback, if there is one.

    Fails if an immediate failback leaves a VM on another node; the node is resumed all the same.

    `name`: A node: its name in any case, or its number.
    `failback`: What a drain moved away: stays, returns at once, or as its policy says.
    `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
    done.
    """
    return lab(configuration).resume(name=name, failback=failback, wait_s=wait_s)


def set_node(name: str, *, weight: int, configuration: Configuration = None) -> Answer:
    """Give a node a vote (NodeWeight 1) or take it away (0); it stays a member and keeps its VMs.

    `name`: A node: its name in any case, or its number.
    """
    return lab(configuration).set_node(name=name, weight=weight)


def add_node(name: str, configuration: Configuration = None) -> Answer:
    """Let a node into the cluster that was evicted or never in it, and start its process if it is dead.

    `name`: A node: its name in any case, or its number.
    """
    return lab(configuration).add_node(name=name)


def remove_node(name: str, *, force: bool = False, configuration: Configuration = None) -> Answer:
    """Take a node out of the cluster, whether it is up or not: it has no vote, and does not join until it is
    added.

    Refused where quorum would be lost, and while it has VMs: drain it first.

    `name`: A node: its name in any case, or its number.
    `force`: Although it has VMs: they are turned off, and start on the others.
    """
    return lab(configuration).remove_node(name=name, force=force)


def clear_node(name: str, *, force: bool = False, configuration: Configuration = None) -> Answer:
    """Remove the cluster's configuration from a node that was evicted; it waits with an empty disk to be
    added.

    `name`: A node: its name in any case, or its number.
    `force`: Although nobody can say whether it was evicted.
    """
    return lab(configuration).clear_node(name=name, force=force)


def break_vm(vm: str, *, how: str = "crash", configuration: Configuration = None) -> Answer:
    """Break a VM; its policy says what the cluster makes of it.

    A restart of the VM mends it, unless it is on its disk (`os-corruption`, `app-corruption`, `virus`):
    that goes with it to every node, and only a restored disk mends it. `service:NAME`: that service in it
    fails.

    `vm`: A VM, in any case.
    `how`: crash, hang, application, disk-full, os-corruption, app-corruption, virus or service:NAME.
    """
    return lab(configuration).break_vm(vm=vm, how=how)


def move(
    vm: str,
    *,
    to: str | None = None,
    type: Literal["live", "quick", "shutdown", "shutdown-force", "turn-off", "offline-action"] = "live",
    ignore_locked: bool = False,
    wait_s: float | None = None,
    configuration: Configuration = None,
) -> Answer:
    """Move a VM to another node, the best if none is named.

    live: its memory travels while it runs; quick: it is saved and goes on there; after the others it boots.
    offline-action: as its policy says. VMs that an affinity rule keeps with it go along, and the answer
    names them.

    `vm`: A VM or another group, in any case.
    `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
    done.
    """
    return lab(configuration).move(vm=vm, to=to, type=type, ignore_locked=ignore_locked, wait_s=wait_s)


def cancel_move(vm: str, configuration: Configuration = None) -> Answer:
    """End a live migration that is under way or queued; the VM stays where it is.

    `vm`: A VM, in any case.
    """
    return lab(configuration).cancel_move(vm=vm)


def online(
    name: str,
    *,
    kind: Literal["group", "resource"] | None = None,
    wait_s: float | None = None,
    configuration: Configuration = None,
) -> Answer:
    """Bring a VM, a group or a resource online again that an operator took offline.

    A resource brings along what it depends on. `kind`: what has that name; whichever does, if left out.

    `name`: A VM or another group, in any case.
    `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
    done.
    """
    return lab(configuration).online(name=name, kind=kind, wait_s=wait_s)


def offline(
    name: str,
    *,
    kind: Literal["group", "resource"] | None = None,
    wait_s: float | None = None,
    configuration: Configuration = None,
) -> Answer:
    """Take a VM offline as its offline_action says (saved, usually), or a group or a resource.

    Only `online` brings it back. A resource takes along what depends on it.

    `name`: A VM or another group, in any case.
    `wait_s`: Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when
    done.
    """
    return lab(configuration).offline(name=name, kind=kind, wait_s=wait_s)


def set_group(name: str, *, settings: Mapping[str, Any], configuration: Configuration = None) -> Answer:
    """Change the policy of a VM, its preferred or its possible owners; what is not named stays.

    `name`: A VM or another group, in any case.
    `settings`: Keys and values of [[vm]] in a lab file, `preferred` and `possible` too; `default` takes
    back.
    """
    return lab(configuration).set_group(name=name, settings=settings)


def fail_resource(resource: str, configuration: Configuration = None) -> Answer:
    """Have a resource of a role fail (Test-ClusterResourceFailure); its policies say what follows."""
    return lab(configuration).fail_resource(resource=resource)


def move_csv(volume: str, *, to: str | None = None, configuration: Configuration = None) -> Answer:
    """Let another node coordinate a shared volume, the best if none is named; its VMs notice nothing."""
    return lab(configuration).move_csv(volume=volume, to=to)


def set_cluster(settings: Mapping[str, int | bool], configuration: Configuration = None) -> Answer:
    """Change properties of the cluster that may change while it runs.

    `settings`: Properties and their new values.
    """
    return lab(configuration).set_cluster(settings=settings)


def set_quorum(
    witness: Literal["none", "disk", "disk-only", "file-share", "cloud"],
    *,
    disk: str | None = None,
    configuration: Configuration = None,
) -> Answer:
    """Give up the witness that the lab file names (none), or use it again; votes follow one at a time.

    disk-only: the disk has the only vote: as long as one node has it there is quorum, and no longer.

    `disk`: The disk witness, by its LUN; the one of the lab, if left out.
    """
    return lab(configuration).set_quorum(witness=witness, disk=disk)


def set_affinity_rule(
    name: str,
    *,
    kind: Literal["same-node", "different-node", "same-fault-domain", "different-fault-domain"] | None = None,
    level: Literal["site", "rack", "chassis"] | None = None,
    add: Sequence[str] = (),
    drop: Sequence[str] = (),
    soft: bool | None = None,
    configuration: Configuration = None,
) -> Answer:
    """Make an affinity rule or change one. It binds placements to come, and moves nothing by itself.

    `kind`: What it asks for; a new one needs it.
    `level`: Of fault domains; a site where nothing is said.
    `add`: These groups as well.
    `drop`: These groups no more.
    `soft`: Whether it gives way where no node fits.
    """
    return lab(configuration).set_affinity_rule(name=name, kind=kind, level=level, add=add, drop=drop, soft=soft)


def remove_affinity_rule(name: str, configuration: Configuration = None) -> Answer:
    """Remove an affinity rule; it binds nobody any more."""
    return lab(configuration).remove_affinity_rule(name=name)


def clear_disk_reservation(
    disks: Sequence[str], *, node: str | None = None, configuration: Configuration = None
) -> Answer:
    """Remove from disks what hosts outside the cluster have registered there: their keys and their
    reservation.

    The cluster's own keys stay, and a VM that runs keeps its disk. Whatever was cleared cannot write there
    any more.

    `disks`: Disks by their LUNs: `2`, `LUN2` or `Cluster Disk 2`.
    `node`: Which node does it; its owner if left out, or the leader.
    """
    return lab(configuration).clear_disk_reservation(disks=disks, node=node)


def update(nodes: Sequence[str] = (), configuration: Configuration = None) -> Answer:
    """Go round the nodes: drain one, restart it as a patch would, resume it and give it its VMs back; then the
    next.

    Those with the fewest VMs are first and the leader is last, unless nodes are named. Stops at the first
    step that is refused or not done in time (raises Failure).

    `nodes`: In this order; all, if none is named.
    """
    return lab(configuration).update(nodes=nodes)
