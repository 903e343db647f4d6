"""`hvc --module san`: runs one SAN array.

Opens the data directory, creates the configured LUNs, and serves until stopped. Exit status: 0 after a
graceful stop, 2 for bad arguments or an unusable directory, 3 if a port is in use, 4 if the backing store failed.
"""

import argparse
import asyncio
import contextlib
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import grpc.aio

from hvcluster.v1 import network_pb2_grpc, san_pb2, san_pb2_grpc
from model.cluster.vocabulary import MAX_LUNS, LunId
from model.storage.scsi import MAX_INITIATOR_NAME
from runtime.iscsi import chap_secrets
from runtime.iscsi.chap import Secrets
from runtime.process import logs, loop, parent, ports, ready, termination
from runtime.process.config import TARGET_NAME, ArrayConfig, BadConfig, LunMask, from_arguments
from runtime.process.config import add_argument as add_config
from runtime.rpc import servers
from runtime.security import credentials

from .iscsi import guest_portal, node_portal
from .iscsi.portal import MAX_PORTALS, Portals, address_text
from .services import CHAOS_SERVICES, GRPC, SERVICES, Chaos, Paths, SanAdminService, counter_rows
from .target.backing_store import Media, MediaError, check_directory
from .target.command_journal import CommandJournal
from .target.driver import Target
from .target.lun_setup import SetupError, set_up_luns

EXIT_USAGE: Final = 2
EXIT_BUSY_PORT: Final = 3
EXIT_MEDIUM: Final = 4


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="hvc --module san",
        epilog="An option replaces the value in --config.",
        description="A SAN array: LUNs with durable blocks and SCSI-3 persistent reservations, over gRPC.",
    )
    add_config(parser, ArrayConfig, required=False)
    parser.add_argument("--data", type=Path, metavar="DIR", help="directory for LUN data and state")
    parser.add_argument("--check", action="store_true", help="only check that the directory can be opened")
    parser.add_argument("--bind", metavar="ADDRESS", help=f"default: {ports.LOOPBACK}")
    parser.add_argument(
        "--port",
        dest="ports",
        type=int,
        action="append",
        metavar="PORT",
        help="gRPC port (0: any); repeat for more paths",
    )
    parser.add_argument("--name", help=f"target name (default: {TARGET_NAME})")
    _add_lun_and_iscsi_options(parser)
    parser.add_argument("--metrics-port", type=int, metavar="PORT", help="port for Prometheus metrics (0: any)")
    parser.add_argument("--allow-chaos", action="store_true", default=None, help="enable the fault injection service")
    _add_durability_options(parser)
    parser.add_argument("--log", type=Path, metavar="FILE", help="default: standard error")
    parser.add_argument("--log-level", choices=logs.LEVELS, default="info")
    credentials.add_argument(parser)
    ready.add_arguments(parser)
    parent.add_arguments(parser)
    termination.add_argument(parser)
    loop.add_argument(parser)
    return parser


def _add_lun_and_iscsi_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--lun",
        dest="luns",
        type=_lun,
        action="append",
        metavar="ID:BLOCKS",
        help="create or grow this LUN; BLOCKS counts 512-byte blocks",
    )
    parser.add_argument(
        "--unmask",
        dest="masks",
        type=_unmask,
        action="append",
        metavar="IDS:INITIATOR",
        help="give this initiator access to these LUNs, for example 2 or 1-4,7",
    )
    parser.add_argument(
        "--iscsi-port",
        dest="iscsi_ports",
        type=int,
        action="append",
        metavar="PORT",
        help="iSCSI port (0: any); repeat for more portals",
    )
    parser.add_argument(
        "--target",
        dest="targets",
        type=_target,
        action="append",
        metavar="NAME=ID,...",
        help="add an iSCSI target that exposes only these LUNs",
    )
    parser.add_argument(
        "--keep-sizes", action="store_true", default=None, help="never resize existing LUNs (protects VHD footers)"
    )
    parser.add_argument("--removable", type=int, action="append", metavar="ID", help="give this LUN a removable medium")
    parser.add_argument("--thick", type=int, action="append", metavar="ID", help="make this LUN fully provisioned")
    parser.add_argument(
        "--chap",
        type=Path,
        metavar="FILE",
        help="require CHAP; FILE has one NAME SECRET per line, and `=NAME SECRET` for the array's own secret",
    )


def _add_durability_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--power-loss-safe",
        action=argparse.BooleanOptionalAction,
        help="flush to disk before replying (default); otherwise data survives only a crash of the process",
    )
    parser.add_argument(
        "--write-cache",
        choices=("on", "off"),
        help="if enabled, writes without FUA stay in memory until flushed and are lost if the array is killed",
    )
    parser.add_argument(
        "--aptpl",
        action=argparse.BooleanOptionalAction,
        help="support reservations that survive a power loss (default)",
    )


def _lun(text: str) -> tuple[LunId, int]:
    number, _, blocks = text.partition(":")
    try:
        return LunId(int(number)), int(blocks)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not ID:BLOCKS, for example 2:2097152") from None


def _target(text: str) -> tuple[str, frozenset[LunId]]:
    name, _, luns = text.rpartition("=")
    numbers = luns.split(",")
    if not 0 < len(name) <= MAX_INITIATOR_NAME or set(name) & set(" ,=") or not all(map(str.isdecimal, numbers)):
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=ID,..., for example iqn.2026-01.lab:backup=3,4")
    return name, frozenset(LunId(int(number)) for number in numbers)


def _unmask(text: str) -> LunMask:
    numbers, _, initiator = text.partition(":")
    luns: list[LunId] = []
    for part in numbers.split(","):
        first, dash, last = part.partition("-")
        last = last if dash else first
        if not initiator or not first.isdecimal() or not last.isdecimal() or int(first) > int(last):
            example = "2:iqn.1991-05.com.microsoft:hv1 or 1-4,7:*"
            raise argparse.ArgumentTypeError(f"{text!r} is not IDS:INITIATOR, for example {example}")
        luns += map(LunId, range(int(first), min(int(last), MAX_LUNS) + 1))
    return LunMask(tuple(luns), (initiator,))


def _secrets(file: Path | None) -> Secrets | None:
    """Load the CHAP secrets, if a file is given. Raises SetupError."""
    try:
        return None if file is None else chap_secrets.load(file)
    except chap_secrets.BadChapFile as error:
        raise SetupError(f"--chap {error}") from None


async def _serve(flags: argparse.Namespace, config: ArrayConfig, media: Media, journal: CommandJournal) -> None:
    log = logs.get()
    stop = loop.install()
    target = Target(media, journal, thick=config.thick, removable=config.removable, ptpl=config.aptpl)
    await set_up_luns(target, media, config)
    names = [config.name, *(name for name, _ in config.targets)]
    if len(set(names)) < len(names) or max(len(names), len(config.iscsi_ports)) > MAX_PORTALS:
        raise SetupError(
            f"--target: names must be unique, and the limit is {MAX_PORTALS} targets and {MAX_PORTALS} portals"
        )
    portals = Portals(
        target,
        config.name,
        _secrets(config.chap),
        lambda lun: lun not in config.thick,
        logs.OncePerSender(log),
        dict(config.targets),
        unit_id=media.unit_id,
    )
    grpc_portals: list[san_pb2.SanPortal] = []

    def register(server: grpc.aio.Server) -> None:
        paths = Paths(target, config.name, logs.OncePerSender(log))
        san_pb2_grpc.add_SanServicer_to_server(paths, server)
        san_pb2_grpc.add_SanAdminServicer_to_server(
            SanAdminService(target, media, journal, portals, grpc_portals), server
        )
        guests = guest_portal.GuestPortal(portals, config.guest_luns, len(config.ports))
        network_pb2_grpc.add_GuestPortalServicer_to_server(guests, server)
        network_pb2_grpc.add_NodePortalServicer_to_server(node_portal.NodePortal(portals), server)
        if config.allow_chaos:
            san_pb2_grpc.add_SanChaosServicer_to_server(Chaos(target), server)

    services = (*SERVICES, guest_portal.SERVICE, node_portal.SERVICE, *(CHAOS_SERVICES if config.allow_chaos else ()))
    async with contextlib.AsyncExitStack() as stack:
        bound: dict[str, int] = {}
        for index, port in enumerate(config.ports):
            served = await servers.serve(register, services, config.bind, port)
            stack.push_async_callback(served.stop)
            bound["grpc" if index == 0 else f"grpc{index + 1}"] = served.port
            grpc_portals.append(san_pb2.SanPortal(transport=GRPC, address=address_text(config.bind, served.port)))
        stack.push_async_callback(portals.close, "the array is shutting down")
        if (own := credentials.own()) is not None and config.iscsi_ports:
            stack.callback(asyncio.create_task(own.watch(portals.end_revoked_sessions), name="credentials").cancel)
        for index, port in enumerate(config.iscsi_ports):
            bound["iscsi" if index == 0 else f"iscsi{index + 1}"] = await portals.serve(config.bind, port)
        if config.metrics_port is not None:
            from . import metrics  # imported lazily: aiohttp takes longer to load than everything else together

            port, end = await metrics.serve(lambda: counter_rows(target, portals), config.bind, config.metrics_port)
            stack.push_async_callback(end)
            bound["metrics"] = port
        log.info("array started", name=config.name, ports=bound, luns=sorted(media.images))
        ready.announce(flags.ready_fd, flags.ready_file, bound)
        stop_requested = asyncio.create_task(stop.event.wait(), name="stop signal")
        await asyncio.wait((stop_requested, target.failed), return_when=asyncio.FIRST_COMPLETED)
        if target.failed.done():
            stop_requested.cancel()
            target.failed.result()
        log.info("array stopping", reason=stop.reason)
        target.end_sessions("the array is shutting down")


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the array and return the exit status."""
    flags = _parser().parse_args(arguments)
    parent.tie(flags.die_with_parent, flags.parent_fd)
    termination.install(flags.termination_file)
    try:
        config = from_arguments(ArrayConfig, flags)
    except BadConfig as error:
        return _fail(EXIT_USAGE, str(error))
    if flags.check:
        return _check(config.data)
    credentials.adopt_or_exit(flags.credentials, config.bind)
    log = logs.configure("san", file=flags.log, level=flags.log_level)
    try:
        media = Media(config.data, power_loss_safe=config.power_loss_safe, write_cache=config.write_cache == "on")
        journal = CommandJournal(config.data)
    except (MediaError, OSError) as error:
        return _fail(EXIT_USAGE, str(error))
    try:
        loop.run(_serve(flags, config, media, journal), flags.loop)
    except SetupError as error:
        return _fail(EXIT_USAGE, str(error))
    except ports.PortBusy as error:
        return _fail(EXIT_BUSY_PORT, str(error))
    except Exception as error:
        termination.report(error)
        log.error("array failed", error=str(error), exc_info=True)
        return _fail(EXIT_MEDIUM, f"fatal error: {error}")
    journal.close()
    media.close()
    return 0


def _check(directory: Path) -> int:
    try:
        check_directory(directory)
    except MediaError as error:
        return _fail(EXIT_USAGE, f"{error.path}: {error.problem}")
    except OSError as error:
        return _fail(EXIT_USAGE, str(error))
    return 0


def _fail(status: int, reason: str) -> int:
    termination.report(reason)
    print(f"san: {reason}", file=sys.stderr)
    return status


if __name__ == "__main__":
    sys.exit(main())
