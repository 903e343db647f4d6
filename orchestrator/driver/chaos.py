"""A client for a node's chaos service, which cuts or degrades the node's links and injects faults into its VMs.

Every function raises Failure if the node refuses the request or does not reply.
"""

from typing import Final

from hvcluster.v1 import chaos_pb2, chaos_pb2_grpc
from model.errors import Exit, Failure
from model.formats import canonical_json
from model.links.table import LinkTable
from runtime.rpc import channels
from runtime.rpc.channels import CallOutcome, CallResult

from .driver import Address

DEADLINE_S: Final = 3.0


class FaultsDisabled(Failure):
    """The lab was started without fault injection."""


async def sync_links(address: Address, node: str, table: LinkTable, based_on: int | None = None) -> LinkTable:
    """Offer a table to the node at `address`, as in `LinkStore.offer`, and return the table that the node then has."""
    request = chaos_pb2.SyncLinksRequest(table=canonical_json.dump(table), based_on=based_on)
    async with address.channel() as channel:
        stub: chaos_pb2_grpc.ChaosAsyncStub = chaos_pb2_grpc.ChaosStub(channel)
        reply = _check_reply(node, await channels.unary(stub.SyncLinks, request, DEADLINE_S))
    return canonical_json.load(LinkTable, reply.table)


async def break_vm(address: Address, node: str, vm: str, how: str) -> str:
    """Inject the fault `how`, such as "hang", into a VM on a node. Return why it changed nothing, or ""."""
    async with address.channel() as channel:
        stub: chaos_pb2_grpc.ChaosAsyncStub = chaos_pb2_grpc.ChaosStub(channel)
        request = chaos_pb2.BreakVmRequest(group=vm, how=how)
        return _check_reply(node, await channels.unary(stub.BreakVm, request, DEADLINE_S)).no_effect


def _check_reply(node: str, reply: CallResult[chaos_pb2.ChaosReply]) -> chaos_pb2.ChaosReply:
    if reply.outcome is CallOutcome.OK:
        assert reply.reply is not None
        return reply.reply
    if reply.outcome is CallOutcome.INVALID and "Method not found" in reply.detail:  # the node has no chaos service
        raise FaultsDisabled(
            Exit.REFUSED, f"fault injection is disabled on {node}: {reply.detail}", "start the lab without --no-chaos"
        )
    if reply.outcome in (CallOutcome.INVALID, CallOutcome.REFUSED):
        raise Failure(Exit.REFUSED, f"{node} refused the fault: {reply.detail}")
    raise Failure(Exit.UNREACHABLE, f"{node} did not reply: {reply.detail}", f"if it is down, run `hvc start {node}`")
