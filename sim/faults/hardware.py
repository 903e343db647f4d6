"""Generates hosts that differ, and changes to switches and to the hardware of VMs that race with moves."""

import random
from collections.abc import Iterator, Sequence
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition, NodeDefinition, Role
from model.cluster.hardware import LOCAL_ISO
from model.cluster.vocabulary import US_PER_S
from model.scenario.actions import Action, Submit
from model.values import replace

NETWORK: Final = "Production"
MAX_CHANGES: Final = 12
_MOVES: Final[tuple[op.MoveType, ...]] = ("live", "quick", "shutdown")


def with_differences(cluster: ClusterDefinition, number: int) -> ClusterDefinition:
    """Give some hosts other or fewer processors or no switch, and some VMs an ISO. `number` is the random seed."""
    draw = random.Random(f"{number}/hardware")
    sizes = random.Random(f"{number}/processor counts")

    def host(node: NodeDefinition) -> NodeDefinition:
        return replace(
            node,
            processors=2 if sizes.random() < 0.2 else node.processors,
            processor_vendor="amd" if draw.random() < 0.1 else "intel",
            processor_generation=draw.randrange(3),
            missing_switches=(NETWORK,) if draw.random() < 0.3 else (),
        )

    def vm(group: Role) -> Role:
        group = replace(
            group,
            vm=replace(group.vm, network=group.vm.network or NETWORK, processor_compatibility=draw.random() < 0.4),
        )
        if sizes.random() < 0.3:
            group = replace(group, vm=replace(group.vm, processors=4))
        if draw.random() < 0.15:
            return replace(group, vm=replace(group.vm, iso=LOCAL_ISO, iso_hosts=(draw.choice(cluster.nodes).id,)))
        return group

    groups = tuple(group if group.resources else vm(group) for group in cluster.groups)
    return replace(cluster, nodes=tuple(map(host, cluster.nodes)), groups=groups)


def hardware_changes(
    seed: int, cluster: ClusterDefinition, moments: Sequence[int], end: int
) -> Iterator[tuple[int, Action, int | None]]:
    """Yield (time, operation, delay until it is undone or None) in microseconds."""
    draw = random.Random(f"{seed}/hardware changes")
    vms = [group for group in cluster.groups if group.vm.network]
    for _ in range(draw.randrange(MAX_CHANGES) if vms else 0):
        at = max(1, min(draw.choice(moments) + draw.randrange(-US_PER_S, 12 * US_PER_S), end - 1))
        role, node, on = draw.choice(vms), draw.choice(cluster.nodes).name, draw.random() < 0.5
        mode = op.SetVm(role.name, {"Processor.CompatibilityForMigrationEnabled": on})
        adapter = op.SetVm(role.name, {"NetworkAdapter0.SwitchName": role.vm.network if on else ""})
        dvd = op.SetVm(role.name, {"DvdDrive0.Path": LOCAL_ISO if on else ""})
        change = draw.choice((op.SetSwitch(role.vm.network, node, on), adapter, dvd, mode))
        yield at, Submit(change, node), None
        if change is mode:
            yield max(1, at - 15 * US_PER_S), Submit(op.Offline(role.name)), 16 * US_PER_S
            # Offline may save the VM, and the processor of a saved VM cannot change.
            yield max(1, at - US_PER_S), Submit(op.PowerVm(role.name, "discard-saved-state")), None
        else:
            move = Submit(op.Move(role.name, type=draw.choice(_MOVES)))
            yield max(1, at + draw.randrange(-US_PER_S // 2, US_PER_S // 2)), move, None
