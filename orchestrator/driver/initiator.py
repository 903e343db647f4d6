"""The orchestrator's SCSI initiator, which accesses the array as a host would.

A session sends one command at a time, using the same protocol as the nodes. It must never use a node's initiator name,
because the login would end that node's session.
"""

import asyncio
from types import TracebackType
from typing import Final

import grpc.aio

from hvcluster.v1 import san_pb2, san_pb2_grpc
from model.cluster.vocabulary import LunId
from model.errors import Exit, Failure
from model.storage.scsi import UNKNOWN, Command, Result, SenseKey, Status
from runtime.rpc import scsi_codec

from .driver import Address

TARGET: Final = "iqn.2026-01.lab.hvcluster:array"
"""The array's target name, which is the same in every lab."""
TIMEOUT_S: Final = 5.0
ATTENTIONS: Final = 8
"""The maximum number of attempts per command. Each failed attempt clears one pending unit attention."""


class ArraySession:
    """A session with the array, used as an async context manager. Entering raises Failure if the login fails."""

    def __init__(self, address: Address, initiator: str, port: str) -> None:
        self.initiator = initiator
        self.port = port
        self._channel = address.channel()
        self._call: grpc.aio.StreamStreamCall[san_pb2.PathRequest, san_pb2.PathResponse] = san_pb2_grpc.SanStub(
            self._channel
        ).Path()
        self._tag = 0
        self._lock = asyncio.Lock()
        self._broken = False

    async def __aenter__(self) -> ArraySession:
        login = san_pb2.PathLogin(
            protocol_version=scsi_codec.PROTOCOL_VERSION, target=TARGET, initiator=self.initiator, port=self.port
        )
        response = await self._exchange(san_pb2.PathRequest(login=login))
        if response is None or not response.login.accepted:
            await self._close()
            reason = "no reply" if response is None else response.login.reason
            raise Failure(
                Exit.UNREACHABLE, f"{self.initiator} cannot log in to the array: {reason}", "see `hvc status`"
            )
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._close()

    async def _close(self) -> None:
        self._call.cancel()
        await self._channel.close()

    async def do(self, lun: LunId, command: Command) -> Result:
        """Execute one command and return its result, retrying after unit attentions. Concurrent calls are serialized.

        Returns UNKNOWN on a timeout. The session is then unusable, and all later commands return UNKNOWN too.
        """
        result = UNKNOWN
        async with self._lock:
            for _ in range(ATTENTIONS):
                result = await self._send_command(lun, command)
                attention = result.sense is not None and result.sense.key is SenseKey.UNIT_ATTENTION
                if result.status is not Status.CHECK_CONDITION or not attention:
                    break
        return result

    async def _send_command(self, lun: LunId, command: Command) -> Result:
        if self._broken:
            return UNKNOWN
        self._tag += 1
        wire = scsi_codec.command_to_wire(self._tag, lun, command)
        response = await self._exchange(san_pb2.PathRequest(commands=[wire]))
        if response is None or [result.tag for result in response.results] != [self._tag]:
            self._broken = True
            return UNKNOWN
        return scsi_codec.result_from_wire(response.results[0])

    async def _exchange(self, request: san_pb2.PathRequest) -> san_pb2.PathResponse | None:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await self._call.write(request)
                response = await self._call.read()
        except TimeoutError, grpc.aio.AioRpcError, asyncio.InvalidStateError:
            return None
        return response if isinstance(response, san_pb2.PathResponse) else None
