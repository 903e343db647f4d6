"""The Chaos gRPC service: injects faults into this node's links and VMs. Registered only with `allow_chaos`.

The adapters apply the link faults through `net.link_faults`.
"""

import re
from collections.abc import Callable
from typing import Final

import grpc
import grpc.aio

from hvcluster.v1 import chaos_pb2, chaos_pb2_grpc
from model.errors import Failure
from model.formats import canonical_json
from model.links.table import LinkTable
from model.scenario.faults import KillApplications
from model.storage.damage import CAUGHT, DAMAGES
from node.core.vm.health import HALT, SERVICE_PREFIX
from runtime.process.link_store import LinkStore
from runtime.rpc import guard

from .net.link_faults import LinkFaults

SERVICE: Final = chaos_pb2.DESCRIPTOR.services_by_name["Chaos"].full_name

SERVICE_FAULT: Final = re.compile(SERVICE_PREFIX + r"[A-Za-z0-9][A-Za-z0-9._ -]{0,63}")
FAULTS: Final = ("crash", "hang", "application", *DAMAGES, "crash-monitor", "hang-monitor")


class ChaosService(chaos_pb2_grpc.ChaosServicer):
    """The Chaos service."""

    def __init__(
        self,
        cuts: LinkFaults,
        store: LinkStore,
        break_vm: Callable[[str, str], bool],
        why_no_effect: Callable[[str, str], str],
    ) -> None:
        """Create the service.

        `break_vm(group, fault)` injects a fault and returns False if the VM is not running. `why_no_effect` takes the
        same arguments, and returns why that would change nothing, or "".
        """
        self._why_no_effect = why_no_effect
        self._cuts = cuts
        self._store = store
        self._break_vm = break_vm

    async def SyncLinks(
        self,
        request: chaos_pb2.SyncLinksRequest,
        context: grpc.aio.ServicerContext[chaos_pb2.SyncLinksRequest, chaos_pb2.ChaosReply],
    ) -> chaos_pb2.ChaosReply:
        """Store and apply a newer table of link faults, and return the table that is now in force."""
        try:
            offered = canonical_json.load(LinkTable, request.table)
            self._store.offer(offered, request.based_on if request.HasField("based_on") else None)
            stored = self._store.read()
        except (canonical_json.Malformed, Failure) as error:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error))
        if stored != self._cuts.table:
            self._cuts.apply(stored)
        return chaos_pb2.ChaosReply(table=canonical_json.dump(stored))

    async def BreakVm(
        self,
        request: chaos_pb2.BreakVmRequest,
        context: grpc.aio.ServicerContext[chaos_pb2.BreakVmRequest, chaos_pb2.ChaosReply],
    ) -> chaos_pb2.ChaosReply:
        """Inject a fault into a VM on this node. Another node may only pass on the emulated virus."""
        if (caller := guard.caller()) is not None and caller.node and request.how != CAUGHT:
            await guard.refuse(context, "a node may not inject faults")
        is_part_of_other_fault = request.how in (CAUGHT, HALT, KillApplications.NAME)
        if not (request.how in FAULTS or is_part_of_other_fault or SERVICE_FAULT.fullmatch(request.how)):
            text = f"unknown VM fault {request.how[:80]!r}; choose from {', '.join(FAULTS)}, service:NAME"
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, text)
        if reason := self._why_no_effect(request.group, request.how):
            return chaos_pb2.ChaosReply(no_effect=reason)
        if not self._break_vm(request.group, request.how):
            subject = f"VM {request.group!r}" if request.group else "the resource monitor"
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, f"{subject} is not running on this node")
        return chaos_pb2.ChaosReply()
