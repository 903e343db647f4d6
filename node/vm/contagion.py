"""Spreads an emulated virus between VMs on the same network, across nodes.

The guest core decides when an infected VM attacks. Infections travel over the Chaos service, so VMs on a peer without
that service are immune.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

from hvcluster.v1 import chaos_pb2, chaos_pb2_grpc
from model.cluster.definition import Role
from model.cluster.vocabulary import NodeId
from model.storage.damage import CAUGHT, infection_target
from runtime.rpc import channels

INFECT_TIMEOUT_S: Final = 1.0


class Contagion:
    """Spreads infections from this node's VMs. `infect_local` returns False if the target is not running here."""

    def __init__(
        self,
        peers: Mapping[NodeId, tuple[str, int]],
        infect_local: Callable[[str, str], bool],
    ) -> None:
        self._peers = peers  # it gains the hosts that are added later
        self._infect_local = infect_local
        self._tasks: set[asyncio.Task[None]] = set()

    def spread(self, vm: str, number: int, groups: tuple[Role, ...]) -> None:
        """Try to infect the next target of `vm` among `groups`."""
        other = infection_target(vm, number, groups)
        if other is None or self._infect_local(other, CAUGHT):
            return
        task = asyncio.get_running_loop().create_task(self._infect_remote(other), name=f"{vm} infects {other}")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        """Cancel all pending attempts."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _infect_remote(self, vm: str) -> None:
        await asyncio.gather(*(self._infect_on(vm, address) for address in self._peers.values()))

    async def _infect_on(self, vm: str, address: tuple[str, int]) -> None:
        """Ask one peer to infect the VM. The peer refuses unless it runs the VM and has the Chaos service enabled."""
        channel = channels.channel(*address)
        try:
            call = chaos_pb2_grpc.ChaosStub(channel).BreakVm
            await channels.unary(call, chaos_pb2.BreakVmRequest(group=vm, how=CAUGHT), INFECT_TIMEOUT_S)
        finally:
            await channel.close()
