"""Operations on a host's virtual switches."""

from typing import Annotated

from .definition import Cli, NodeName, Operation, Ref, Spec


class SetSwitch(Operation):
    """Add a virtual switch to a host, or remove it.

    A switch has the name of a VM network. A VM cannot run on a host that lacks its switch.

    Raises:
        NOT_FOUND: The lab has no such node or VM network.
        REFUSED: A running VM on the node uses the switch, or the cluster has no quorum.
    """

    name: Annotated[str, Ref.NETWORK, "The switch, which has the name of a VM network."]
    node: Annotated[NodeName, Cli("--node")]
    present: Annotated[bool, "True to add the switch, false to remove it."] = True

    SPEC = Spec("node", "remove switch", {"name": "Production", "node": "HyperV-2"}, on_bare_hosts=True)

    def arguments(self) -> list[str]:
        """Return the switch and its host. The command's verb stands for `present`."""
        return [self.name, "--node", self.node]

    def command_line(self) -> str:
        """Return `hvc add switch` or `hvc remove switch`."""
        return AddSwitch(self.name, self.node).command_line() if self.present else super().command_line()


class AddSwitch(Operation):
    """Create a virtual switch on a host (New-VMSwitch).

    A new name also creates a VM network, for which the other hosts have no switch yet. The links of such a network
    cannot be cut.

    Raises:
        NOT_FOUND: The lab has no such node.
        REFUSED: The host has that switch, the name is invalid, or the cluster has no quorum.
    """

    name: Annotated[str, Ref.NEW, "The name of the switch and of its VM network."]
    node: Annotated[NodeName, Cli("--node")]

    SPEC = Spec("node", "add switch", {"name": "Backup", "node": "HyperV-2"}, on_bare_hosts=True)
