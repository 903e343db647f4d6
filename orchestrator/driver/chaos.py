"""Asks a node to cut or degrade its own wires, or to break one of its VMs.

Translates a Cut, a Quality or a VM for the chaos service, and its answers into failures.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from orchestrator.errors import Exit, Failure

from .driver import Address, Cut, CutDirection, LinkKind, LinkQuality

if TYPE_CHECKING:
    from hvcluster.v1 import chaos_pb2
    from runtime.rpc.channels import CallResult

DEADLINE_S: Final = 3.0


async def cut(address: Address, node: str, what: Cut) -> None:
    """Cut one wire of the node at `address`. Raises Failure."""
    from hvcluster.v1 import chaos_pb2, chaos_pb2_grpc
    from runtime.rpc import channels

    way = {
        CutDirection.BOTH: chaos_pb2.DIRECTION_BOTH,
        CutDirection.OUT: chaos_pb2.DIRECTION_OUT,
        CutDirection.IN: chaos_pb2.DIRECTION_IN,
    }[what.direction]
    request = chaos_pb2.CutRequest(wire=_wire(what.link), name=what.name, direction=way)
    async with channels.channel(address.host, address.port) as channel:
        stub: chaos_pb2_grpc.ChaosAsyncStub = chaos_pb2_grpc.ChaosStub(channel)
        _judge(node, await channels.unary(stub.Cut, request, DEADLINE_S))


async def heal(address: Address, node: str, what: Cut | None) -> None:
    """Heal one wire of the node at `address`, or all of them. Raises Failure."""
    from hvcluster.v1 import chaos_pb2, chaos_pb2_grpc
    from runtime.rpc import channels

    request = chaos_pb2.HealRequest()
    if what is not None:
        request = chaos_pb2.HealRequest(wire=_wire(what.link), name=what.name)
    async with channels.channel(address.host, address.port) as channel:
        stub: chaos_pb2_grpc.ChaosAsyncStub = chaos_pb2_grpc.ChaosStub(channel)
        _judge(node, await channels.unary(stub.Heal, request, DEADLINE_S))


async def degrade(address: Address, node: str, quality: LinkQuality) -> None:
    """Let the wires of the node at `address` work that well. Raises Failure."""
    from hvcluster.v1 import chaos_pb2, chaos_pb2_grpc
    from runtime.rpc import channels

    wanted = chaos_pb2.Quality(
        loss=quality.loss,
        doubling=quality.duplication,
        message_delay_us=quality.message_delay_us,
        array_delay_us=quality.array_delay_us,
        witness_delay_us=quality.witness_delay_us,
    )
    async with channels.channel(address.host, address.port) as channel:
        stub: chaos_pb2_grpc.ChaosAsyncStub = chaos_pb2_grpc.ChaosStub(channel)
        _judge(node, await channels.unary(stub.Degrade, chaos_pb2.DegradeRequest(quality=wanted), DEADLINE_S))


async def break_vm(address: Address, node: str, vm: str, how: str) -> None:
    """Break a VM on the node at `address`: crash, hang or application. Raises Failure."""
    from hvcluster.v1 import chaos_pb2, chaos_pb2_grpc
    from runtime.rpc import channels

    async with channels.channel(address.host, address.port) as channel:
        stub: chaos_pb2_grpc.ChaosAsyncStub = chaos_pb2_grpc.ChaosStub(channel)
        _judge(node, await channels.unary(stub.BreakVm, chaos_pb2.BreakVmRequest(group=vm, how=how), DEADLINE_S))


def _wire(wire: LinkKind) -> chaos_pb2.Wire.ValueType:
    from hvcluster.v1 import chaos_pb2

    return {
        LinkKind.BUS: chaos_pb2.WIRE_BUS,
        LinkKind.PEERS: chaos_pb2.WIRE_PEER,
        LinkKind.ARRAY: chaos_pb2.WIRE_ARRAY,
        LinkKind.WITNESS: chaos_pb2.WIRE_WITNESS,
        LinkKind.NETWORK: chaos_pb2.WIRE_NETWORK,
    }[wire]


def _judge(node: str, answer: CallResult[chaos_pb2.ChaosReply]) -> None:
    from runtime.rpc.channels import CallOutcome

    if answer.outcome is CallOutcome.OK:
        return
    if answer.outcome is CallOutcome.INVALID:
        raise Failure(Exit.REFUSED, f"{node} takes no faults: {answer.detail}", "start the lab without --no-chaos")
    if answer.outcome is CallOutcome.REFUSED:
        raise Failure(Exit.REFUSED, f"{node} refuses: {answer.detail}")
    raise Failure(Exit.UNREACHABLE, f"{node} does not answer: {answer.detail}", f"is it up? `hvc start {node}`")
