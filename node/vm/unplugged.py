"""The VMs that clients cannot reach, because a cable is unplugged or the VM's adapter is disconnected."""

from collections.abc import Callable

from model.cluster.definition import ClusterDefinition


class UnpluggedVms:
    """A set of VM names that follows the cluster's definition and the networks that have no link on this host."""

    def __init__(self, definition: Callable[[], ClusterDefinition], networks: Callable[[], tuple[str, ...]]) -> None:
        self._definition = definition
        self._networks = networks
        self._inputs: tuple[ClusterDefinition | None, tuple[str, ...]] = (None, ())
        self._names: frozenset[str] = frozenset()

    def __contains__(self, name: object) -> bool:
        definition, out = self._definition(), self._networks()
        if definition is not self._inputs[0] or out != self._inputs[1]:
            self._inputs = definition, out
            self._names = frozenset(
                g.name
                for g in definition.groups
                if definition.link_of(g.vm.network) in out or not g.vm.adapter_connected
            )
        return name in self._names
