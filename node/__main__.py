"""`hvc --module node`: run one Hyper-V node.

Loads the saved state, connects the driver to the adapters, and serves until the node leaves the cluster or fails.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from typing import Final

import grpc.aio

from hvcluster.v1 import chaos_pb2_grpc, node_pb2_grpc
from runtime.process import logs, loop, parent, ready, termination
from runtime.process.logs import Logger
from runtime.rpc import servers

from . import admin, chaos, options
from .adapters import Adapters
from .array import redirected_io
from .core.interface.events import StopNode
from .core.interface.saved_state import SavedState
from .core.node import NodeCore
from .core.quorum.force_quorum import Start, refusal
from .driver import Service
from .net import migration_stream, peers
from .options import BadOptions, Options
from .state.fact_log import FactLog
from .state.initial_state import Beginning, Origin, begin
from .state.store import CannotSave, CorruptState

EXIT_USAGE: Final = 2
EXIT_BUSY_PORT: Final = 3
EXIT_CORRUPT: Final = 65  # EX_DATAERR
EXIT_BUG: Final = 70  # EX_SOFTWARE
EXIT_DISK: Final = 74  # EX_IOERR
SERVER_GRACE_S: Final = 0.1
"""Shutdown grace period: long enough to finish a reply, too short to delay the exit noticeably."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the node and return its exit status (see --help)."""
    made = options.parser()
    parsed = made.parse_args(arguments)
    termination.install(parsed.termination_file)
    try:
        chosen = options.checked(parsed)
    except BadOptions as error:
        termination.report(str(error))
        print(f"{made.prog}: {error}".replace("\n", f"\n{made.prog}: "), file=sys.stderr)
        return EXIT_USAGE
    parent.tie(chosen.die_with_parent, chosen.parent_fd)
    name = chosen.definition.node_name(chosen.node)
    log = logs.configure("node", cluster=chosen.definition.name, node=name, file=chosen.log, level=chosen.log_level)
    try:
        beginning = begin(
            chosen.data,
            chosen.marker,
            chosen.definition,
            chosen.node,
            chosen.rejoin_empty,
            chosen.system_disk,
            chosen.power_loss_safe,
        )
    except CorruptState as error:
        termination.report(str(error))
        log.error("the saved state is corrupt", file=str(error.path), what=error.what, remedy=error.remedy)
        if chosen.log is not None:
            print(f"{made.prog}: {error}", file=sys.stderr)
        return EXIT_CORRUPT
    except (CannotSave, OSError) as error:
        termination.report(str(error))
        log.error("cannot create the saved state", error=str(error))
        return EXIT_DISK
    refused = refusal(chosen.node, beginning.state) if chosen.start is Start.FORCED else None
    if refused is not None:
        beginning.store.close()
        print(f"{made.prog}: --force-quorum: cannot force quorum on {name}: {refused}", file=sys.stderr)
        return EXIT_USAGE
    tell = log.info if beginning.origin in (Origin.KEPT, Origin.FOUNDED) else log.warning
    tell(beginning.origin.value, set_aside=[str(path) for path in beginning.set_aside])
    try:
        return loop.run(_run(chosen, beginning, log), chosen.loop)
    finally:
        beginning.store.close()


async def _run(chosen: Options, beginning: Beginning, log: Logger) -> int:
    stop = loop.install()
    try:
        facts = FactLog(chosen.data, log)
    except OSError as error:
        termination.report(error)
        log.error("cannot open the fact log", error=str(error))
        return EXIT_DISK
    adapters = Adapters(chosen.definition, chosen.node, chosen.addresses, facts, log, chosen.programs)

    lives: list[NodeCore] = []  # holds only the current core

    def make(state: SavedState) -> NodeCore:
        start = lives.pop().next_start if lives else chosen.start
        lives.append(NodeCore(chosen.definition, chosen.node, state, start))
        return lives[0]

    service = Service(make, beginning.store, beginning.state, adapters, log)
    adapters.attach(service)
    try:
        served = await _serve(chosen, service, adapters, facts)
    except OSError as error:
        log.error("cannot listen", error=str(error))
        return EXIT_BUSY_PORT
    adapters.admin_address = f"{chosen.addresses.advertise}:{served.port}"
    ready.announce(chosen.ready_fd, chosen.ready_file, {"grpc": served.port})
    log.info("listening", address=f"{chosen.bind[0]}:{served.port}")
    try:
        status = await _drive(service, adapters, stop, chosen, log)
    finally:
        adapters.roles.end()
        await adapters.vms.close()
        await served.stop(SERVER_GRACE_S)
        facts.close()
    log.info("stopped", reason=stop.reason or "the node has left the cluster", status=status)
    return status


async def _serve(chosen: Options, service: Service, adapters: Adapters, facts: FactLog) -> servers.Served:
    def register(server: grpc.aio.Server) -> None:
        peers.add_to_server(server, adapters.membership, adapters, adapters.cuts, adapters.ignored)
        migration_stream.add_to_server(server, adapters.membership, adapters.cuts)
        carried = redirected_io.Relay(chosen.definition, chosen.node, adapters.initiator, adapters.cuts)
        redirected_io.add_to_server(server, carried)
        servicer = admin.Admin(
            chosen.definition, chosen.node, service, adapters.vms, facts, adapters.ignored.counts,
            chosen.addresses.transports, adapters.roles.serving,
        )  # fmt: skip
        node_pb2_grpc.add_NodeAdminServicer_to_server(servicer, server)
        if chosen.allow_chaos:
            chaos_pb2_grpc.add_ChaosServicer_to_server(chaos.ChaosService(adapters.cuts, adapters.break_vm), server)

    names = [
        peers.SERVICE,
        migration_stream.SERVICE,
        redirected_io.SERVICE,
        admin.SERVICE,
        *([chaos.SERVICE] if chosen.allow_chaos else []),
    ]
    return await servers.serve(register, names, *chosen.bind)


async def _drive(service: Service, adapters: Adapters, stop: loop.Stop, chosen: Options, log: Logger) -> int:
    """Run until the core ends the process or a requested stop completes. Return the exit status."""
    try:
        async with asyncio.TaskGroup() as tasks:
            wires = tasks.create_task(adapters.run(), name="links")
            driver = tasks.create_task(service.run(), name="driver")
            leaving = tasks.create_task(_leave(stop, service, driver, chosen, log), name="graceful stop")
            await asyncio.wait((driver,))
            adapters.end_vms("the node process is exiting")
            leaving.cancel()
            wires.cancel()
    except ExceptionGroup as failures:
        return _explained(failures.exceptions[0], log)
    return stop.exit_status


def _explained(error: Exception, log: Logger) -> int:
    """Log a fatal error and return the matching exit status."""
    termination.report(str(error) if isinstance(error, CorruptState | CannotSave) else error)
    match error:
        case CorruptState():
            log.error("the saved state is corrupt", error=str(error))
            return EXIT_CORRUPT
        case CannotSave():
            log.error("cannot write the saved state", error=str(error))
            return EXIT_DISK
        case _:
            log.error("the node failed; this is a bug", exc_info=error)
            return EXIT_BUG


async def _leave(
    stop: loop.Stop,
    service: Service,
    driver: asyncio.Task[None],
    chosen: Options,
    log: Logger,
) -> None:
    """Wait for a stop signal, then leave the cluster gracefully. Cancel the driver if that fails or times out."""
    await stop.event.wait()
    log.info("leaving the cluster", reason=stop.reason, timeout_s=chosen.stop_timeout_s)
    try:
        async with asyncio.timeout(chosen.stop_timeout_s):
            reply = await service.request(StopNode(chosen.node, shutdown=True), chosen.stop_timeout_s)
            if reply.ok:
                await asyncio.wait((driver,))
                return
        log.warning("graceful stop failed; exiting anyway", code=reply.code, reason=reply.text)
    except TimeoutError:
        log.warning("graceful stop failed; exiting anyway", reason=f"timed out after {chosen.stop_timeout_s:g} s")
    driver.cancel()


if __name__ == "__main__":
    sys.exit(main())
