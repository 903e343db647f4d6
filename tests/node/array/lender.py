"""A minimal node for tests: takes LUN 2, exports it, and writes to it as a program until a write is refused.

Arguments: the array's iSCSI port, the fencing token to use, and the reservation key to preempt.
"""

import asyncio
import contextlib
import sys

import structlog

from model.cluster.definition import initiator_name
from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, NodeId, ReservationKey
from model.storage.scsi import GOOD, PersistentReserveOut, ReserveOut, Transport, Write
from node.array.blocking_session import CannotLogIn, DiskSession
from node.array.disk_export import DiskExporter
from node.iscsi.login import LoginOptions
from runtime.process import ports
from tests.san.san_process import LUN, TARGET, Host


def program(port: int) -> None:
    """Write and print a counter until a write is refused, then try to log in again."""
    login = LoginOptions("guest", TARGET, bytes.fromhex("805678560000"))
    session = DiskSession((ports.LOOPBACK, port), login)
    number = 0
    while (result := session.execute(LUN, Write(3, number.to_bytes(BLOCK_BYTES, "big")))) == GOOD or result.sense:
        number += 1
        print("wrote", number, flush=True)
    print("refused", result.status.name)
    session.close()
    print("logged out")
    try:
        DiskSession((ports.LOOPBACK, port), login)
    except CannotLogIn:
        print("no new session", end="", flush=True)


async def main(portal: int, fencing_token: int, victim: int) -> None:
    node = NodeId(3)
    key = ReservationKey(FencingToken(fencing_token), node).encode()
    host = Host(initiator_name("HyperV-3"), portal, transport=Transport.ISCSI)
    running = asyncio.create_task(host.initiator.run(), name="host")
    await host.ready()
    for command in (
        PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=key),
        PersistentReserveOut(ReserveOut.PREEMPT, key=key, service_key=victim),
    ):
        while (result := await host.execute(command)).sense is not None:
            pass
        assert result == GOOD
    relay = DiskExporter(node, host.initiator, TARGET, structlog.get_logger())
    address = relay.export("D1", FencingToken(fencing_token), LUN)
    await asyncio.to_thread(program, int(address.split("/")[2].rpartition(":")[2]))
    relay.end()
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running


if __name__ == "__main__":
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    asyncio.run(main(*map(int, sys.argv[1:])))
