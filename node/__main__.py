"""`hvc --module node`: run one Hyper-V node.

Loads the saved state, connects the driver to the adapters, and serves until the node leaves the cluster or fails.
"""

import asyncio
import shutil
import sys
from collections.abc import Sequence
from typing import Final

import grpc.aio

from hvcluster.v1 import chaos_pb2_grpc, console_pb2_grpc, node_pb2_grpc
from model.errors import Failure
from model.operations import Shutdown
from model.status.membership import why_no_member
from node.vm.qemu.process import QemuFiles
from runtime.process import container_health, logs, loop, parent, qemu, ready, termination
from runtime.process.config import BadConfig
from runtime.process.link_store import LinkStore
from runtime.process.logs import Logger
from runtime.rpc import servers
from runtime.security import credentials
from runtime.security.consent import Consent

from . import admin, chaos, options
from .adapters import Adapters
from .array import redirected_io
from .core.interface.requests import Request
from .core.interface.saved_state import SavedState
from .core.node import NodeCore
from .core.quorum.force_quorum import Start, refusal
from .driver import ClusterService
from .net import migration_stream, peers, vm_console, vm_network
from .options import NodeSetup
from .state.fact_log import FactLog
from .state.initial_state import InitialState, StateOrigin, load_initial_state
from .state.store import CannotSave, CorruptState

EXIT_USAGE: Final = 2
EXIT_BUSY_PORT: Final = 3
EXIT_CORRUPT: Final = 65  # EX_DATAERR
EXIT_BUG: Final = 70  # EX_SOFTWARE
EXIT_DISK: Final = 74  # EX_IOERR
SERVER_GRACE_S: Final = 0.1
"""The grace period at shutdown: long enough to finish a reply, but short enough not to delay the exit noticeably."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the node and return its exit status (see --help)."""
    parser = options.build_parser()
    args = parser.parse_args(arguments)
    termination.install(args.termination_file)
    try:
        setup = options.validate(args)
    except BadConfig as error:
        termination.report(str(error))
        print(f"{parser.prog}: {error}".replace("\n", f"\n{parser.prog}: "), file=sys.stderr)
        return EXIT_USAGE
    credentials.adopt_or_exit(args.credentials, setup.config.bind)
    parent.tie(args.die_with_parent, args.parent_fd)
    name = setup.definition.node_name(setup.config.node)
    log = logs.configure("node", cluster=setup.definition.name, node=name, file=args.log, level=args.log_level)
    try:
        initial = load_initial_state(
            setup.config.data,
            setup.config.genesis_marker,
            setup.definition,
            setup.config.node,
            args.rejoin_empty,
            setup.system_disk,
            setup.config.power_loss_safe,
            lab_has_data=setup.config.lab_has_data,
        )
    except CorruptState as error:
        termination.report(str(error))
        log.error("the saved state is corrupt", file=str(error.path), what=error.what, remedy=error.remedy)
        if args.log is not None:
            print(f"{parser.prog}: {error}", file=sys.stderr)
        return EXIT_CORRUPT
    except (CannotSave, OSError) as error:
        termination.report(str(error))
        log.error("cannot create the saved state", error=str(error))
        return EXIT_DISK
    refused = refusal(setup.config.node, initial.state) if setup.start is Start.FORCED else None
    if refused is not None:
        initial.store.close()
        print(f"{parser.prog}: --force-quorum: cannot force quorum on {name}: {refused}", file=sys.stderr)
        return EXIT_USAGE
    report = log.info if initial.origin in (StateOrigin.KEPT, StateOrigin.FOUNDED) else log.warning
    report(initial.origin.value, set_aside=[str(path) for path in initial.set_aside])
    try:
        return loop.run(_run(setup, initial, log), args.loop)
    finally:
        initial.store.close()


async def _run(setup: NodeSetup, initial: InitialState, log: Logger) -> int:
    stop = loop.install()
    try:
        facts = FactLog(setup.config.data, log, brief_for=setup.definition if logs.wants_text() else None)
    except OSError as error:
        termination.report(error)
        log.error("cannot open the fact log", error=str(error))
        return EXIT_DISK
    qemu_files = QemuFiles(setup.config.data, setup.config.accelerator_file)
    shutil.rmtree(qemu_files.sockets, ignore_errors=True)
    if setup.definition.real_vms:
        qemu.has_sandbox()  # the answer is cached, so that no failover waits for it
    adapters = Adapters(
        setup.definition,
        setup.config.node,
        setup.addresses,
        facts=facts,
        log=log,
        programs=setup.programs,
        qemu_files=qemu_files,
        consent=Consent(setup.config.definition.parent, setup.definition),
    )
    try:
        adapters.restore_link_faults(_link_store(setup).read())
    except Failure as error:
        termination.report(str(error))
        log.error("cannot read the link faults", error=str(error))
        return EXIT_CORRUPT

    cores: list[NodeCore] = []  # holds only the current core

    def make_core(state: SavedState) -> NodeCore:
        start = cores.pop().next_start if cores else setup.start
        cores.append(NodeCore(setup.definition, setup.config.node, state, start))
        return cores[0]

    service = ClusterService(make_core, initial.store, initial.state, adapters, log)
    adapters.attach(service)
    try:
        served = await _serve(setup, service, adapters, facts)
    except OSError as error:
        log.error("cannot listen", error=str(error))
        return EXIT_BUSY_PORT
    adapters.admin_address = f"{setup.addresses.advertise}:{served.port}"
    ready.announce(setup.ready_fd, setup.ready_file, {"grpc": served.port})
    log.info("listening", address=f"{setup.config.bind}:{served.port}")
    try:
        status = await _run_driver(service, adapters, stop, setup, log)
    finally:
        adapters.roles.end()
        await adapters.vms.close()
        await adapters.arrivals.close()
        await served.stop(SERVER_GRACE_S)
        facts.close()
    log.info("stopped", reason=stop.reason or "the node has left the cluster", status=status)
    return status


def _link_store(setup: NodeSetup) -> LinkStore:
    """Return the store of the link faults. It is beside the genesis marker, because a wipe repairs no cable."""
    return LinkStore(setup.config.genesis_marker.parent if setup.config.allow_chaos else None)


async def _serve(setup: NodeSetup, service: ClusterService, adapters: Adapters, facts: FactLog) -> servers.Served:
    def register(server: grpc.aio.Server) -> None:
        peers.add_to_server(server, adapters.membership, adapters, adapters.cuts, adapters.ignored)
        migration_stream.add_to_server(server, adapters.membership, adapters.cuts, adapters.arrivals)
        vm_network.add_to_server(server, adapters.vms.ethernet, adapters.vms.unplugged, adapters.vm_links)
        console = vm_console.VmConsole(
            setup.config.data, lambda: adapters.definition, adapters.vms.qemu, adapters.stop_guest
        )
        console_pb2_grpc.add_VmConsoleServicer_to_server(console, server)
        relay = redirected_io.Relay(lambda: adapters.definition, setup.config.node, adapters.initiator, adapters.cuts)
        redirected_io.add_to_server(server, relay)
        servicer = admin.NodeAdminService(
            setup.definition,
            setup.config.node,
            driver=service,
            vms=adapters.vms,
            facts=facts,
            ignored=adapters.ignored.counts,
            transports=setup.addresses.transports,
            services=adapters.roles.serving,
            oldest_command_us=adapters.initiator.oldest_command_us,
            link_faults=adapters.cuts,
            consent=adapters.consent,
        )
        node_pb2_grpc.add_NodeAdminServicer_to_server(servicer, server)
        if setup.config.allow_chaos:
            faults = chaos.ChaosService(adapters.cuts, _link_store(setup), adapters.break_vm, adapters.why_no_effect)
            chaos_pb2_grpc.add_ChaosServicer_to_server(faults, server)

    names = [
        peers.SERVICE,
        migration_stream.SERVICE,
        vm_console.SERVICE,
        vm_network.SERVICE,
        redirected_io.SERVICE,
        admin.SERVICE,
        *([chaos.SERVICE] if setup.config.allow_chaos else []),
    ]
    return await servers.serve(register, names, setup.config.bind, setup.config.port)


async def _run_driver(
    service: ClusterService, adapters: Adapters, stop: loop.StopSignal, setup: NodeSetup, log: Logger
) -> int:
    """Run until the core ends the process or a requested stop completes. Return the exit status."""
    try:
        async with asyncio.TaskGroup() as tasks:
            links = tasks.create_task(adapters.run(), name="links")
            driver = tasks.create_task(service.run(), name="driver")
            leaving = tasks.create_task(_stop_gracefully(stop, service, driver, setup, log), name="graceful stop")
            health = tasks.create_task(_report_health(service, setup, log), name="health file")
            await asyncio.wait((driver,))
            health.cancel()
            adapters.end_vms("the node process is exiting")
            leaving.cancel()
            links.cancel()
    except ExceptionGroup as failures:
        return _report_failure(failures.exceptions[0], log)
    return stop.exit_status


async def _report_health(service: ClusterService, setup: NodeSetup, log: Logger) -> None:
    """Keep the file of Docker's health check up to date, if the node has one."""
    config = setup.config
    if config.health_file is None:
        return
    while True:
        await asyncio.sleep(container_health.REFRESH_S)
        problem = "" if service.definition.bare else why_no_member(service.view(brief=True))
        try:
            healthy = not problem or container_health.is_exempt(config.definition, config.node)
            container_health.write(config.health_file, problem or "up", healthy=healthy)
        except OSError as error:
            log.warning("cannot write the health file", error=str(error))


def _report_failure(error: Exception, log: Logger) -> int:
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


async def _stop_gracefully(
    stop: loop.StopSignal,
    service: ClusterService,
    driver: asyncio.Task[None],
    setup: NodeSetup,
    log: Logger,
) -> None:
    """Wait for a stop signal, then leave the cluster gracefully. Cancel the driver if that fails or times out."""
    await stop.event.wait()
    log.info("leaving the cluster", reason=stop.reason, timeout_s=setup.stop_timeout_s)
    try:
        async with asyncio.timeout(setup.stop_timeout_s):
            reply = await service.request(Request(Shutdown(str(setup.config.node))), setup.stop_timeout_s)
            if reply.ok:
                await asyncio.wait((driver,))
                return
        log.warning("graceful stop failed; exiting anyway", code=reply.code, reason=reply.text)
    except TimeoutError:
        log.warning("graceful stop failed; exiting anyway", reason=f"timed out after {setup.stop_timeout_s:g} s")
    driver.cancel()


if __name__ == "__main__":
    sys.exit(main())
