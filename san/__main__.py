"""`python -m san`: one SAN array as a process.

Opens the data directory, makes the LUNs that the arguments name, and serves until it is told to stop.

Exit status: 0 after a polite stop, 2 for bad arguments or a directory that cannot be used, 3 for a busy port, 4 when
the medium failed while serving.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import grpc.aio

from hvcluster.v1 import san_pb2, san_pb2_grpc
from model.cluster.vocabulary import MAX_LUNS, LunId
from model.storage.scsi import MAX_INITIATOR_NAME
from runtime.iscsi import chap_secrets
from runtime.iscsi.chap import Secrets
from runtime.process import logs, loop, parent, ports, ready, termination
from runtime.rpc import servers

from .core.interface import AdminError, AdminEvent, CreateLun, ResizeLun, Unmask
from .iscsi.portal import MAX_PORTALS, Portals, address_text
from .services import CHAOS_SERVICES, GRPC, SERVICES, Admin, Chaos, Paths, numbers
from .target.backing_store import Media, MediaError
from .target.command_journal import Journal
from .target.driver import Target

TARGET_NAME: Final = "iqn.2026-01.lab.hvcluster:array"
EXIT_USAGE: Final = 2
EXIT_BUSY_PORT: Final = 3
EXIT_MEDIUM: Final = 4


class SetupError(Exception):
    """A LUN that was asked for cannot be made as asked."""


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m san",
        description="A SAN array: LUNs with durable blocks and SCSI-3 persistent reservations, over gRPC.",
    )
    parser.add_argument("--data", type=Path, required=True, metavar="DIR", help="directory of blocks and state")
    parser.add_argument("--bind", default="127.0.0.1", metavar="ADDRESS", help="default: %(default)s")
    parser.add_argument(
        "--port", type=int, action="append", metavar="PORT", help="serve here; again for a further path; 0: any"
    )
    parser.add_argument("--name", default=TARGET_NAME, help="the target name initiators ask for (%(default)s)")
    parser.add_argument(
        "--lun",
        type=_lun,
        action="append",
        default=[],
        metavar="ID:BLOCKS",
        help="make this LUN if it does not exist, or let it grow; blocks of 512 bytes",
    )
    parser.add_argument(
        "--unmask",
        type=_unmask,
        action="append",
        default=[],
        metavar="IDS:INITIATOR",
        help="let this initiator see these LUNs: 2, or 1-4,7",
    )
    parser.add_argument(
        "--iscsi-port", type=int, action="append", default=[], metavar="PORT",
        help="serve iSCSI here as well; again for a further portal; 0: any",
    )  # fmt: skip
    parser.add_argument(
        "--target", type=_target, action="append", default=[], metavar="NAME=ID,...",
        help="a further iSCSI target, which shows these LUNs alone",
    )  # fmt: skip
    parser.add_argument("--keep-sizes", action="store_true", help="do not grow existing LUNs: a VHD loses its footer")
    parser.add_argument(
        "--removable", type=int, action="append", default=[], metavar="ID", help="this LUN has a removable medium"
    )
    parser.add_argument(
        "--thick", type=int, action="append", default=[], metavar="ID", help="this LUN is fully provisioned"
    )
    parser.add_argument(
        "--chap", type=Path, metavar="FILE",
        help="initiators have to prove who they are: lines of NAME SECRET, and one `=NAME SECRET` for the array itself",
    )  # fmt: skip
    parser.add_argument("--metrics-port", type=int, metavar="PORT", help="tell Prometheus here; 0: any")
    parser.add_argument("--allow-chaos", action="store_true", help="serve the calls that inject faults")
    parser.add_argument(
        "--power-loss-safe",
        action=argparse.BooleanOptionalAction,
        default=True,
        help="flush to the device before answering; without it a killed array loses nothing, a killed machine may",
    )
    parser.add_argument(
        "--write-cache",
        choices=("on", "off"),
        default="off",
        help="on: writes without FUA stay in memory until flushed, and a killed array loses them",
    )
    parser.add_argument(
        "--aptpl", action=argparse.BooleanOptionalAction, default=True, help="registrations can outlive a loss of power"
    )
    parser.add_argument("--log", type=Path, metavar="FILE", help="default: standard error")
    parser.add_argument("--log-level", choices=logs.LEVELS, default="info")
    ready.add_arguments(parser)
    parent.add_arguments(parser)
    termination.add_argument(parser)
    loop.add_argument(parser)
    return parser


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


def _unmask(text: str) -> tuple[list[LunId], str]:
    numbers, _, initiator = text.partition(":")
    luns: list[LunId] = []
    for part in numbers.split(","):
        least, dash, most = part.partition("-")
        most = most if dash else least
        if not initiator or not least.isdecimal() or not most.isdecimal() or int(least) > int(most):
            example = "2:iqn.1991-05.com.microsoft:hv1 or 1-4,7:*"
            raise argparse.ArgumentTypeError(f"{text!r} is not IDS:INITIATOR, for example {example}")
        luns += map(LunId, range(int(least), min(int(most), MAX_LUNS) + 1))
    return luns, initiator


async def _make_luns(target: Target, media: Media, options: argparse.Namespace) -> None:
    """Bring LUNs and masks to what the arguments say; nothing is ever taken away. Raises SetupError."""

    def check(what: str, error: AdminError | None) -> None:
        if error is not None:
            raise SetupError(f"{what}: {error.value}")

    for lun, blocks in options.lun:
        if lun in media.images and options.keep_sizes:
            continue
        make = ResizeLun if lun in media.images else CreateLun
        check(f"--lun {lun}:{blocks}", await target.administer(_sized(make, lun, blocks)))
    for lun, name in ((lun, name) for luns, name in options.unmask for lun in luns):
        if lun not in media.images or name not in media.images[lun].initiators:
            check(f"--unmask {lun}:{name}", await target.administer(_unmasked(lun, name)))


def _sized(make: type[CreateLun] | type[ResizeLun], lun: LunId, blocks: int) -> Callable[[int], AdminEvent]:
    return lambda request: make(request, lun, blocks)


def _unmasked(lun: LunId, name: str) -> Callable[[int], AdminEvent]:
    return lambda request: Unmask(request, lun, name)


def _secrets(file: Path | None) -> Secrets | None:
    """CHAP secrets of a file. Raises SetupError."""
    try:
        return None if file is None else chap_secrets.load(file)
    except chap_secrets.BadChapFile as error:
        raise SetupError(f"--chap {error}") from None


async def _serve(options: argparse.Namespace, media: Media, journal: Journal) -> None:
    log = logs.get()
    stop = loop.install()
    thick = frozenset(LunId(lun) for lun in options.thick)
    removable = frozenset(LunId(lun) for lun in options.removable)
    target = Target(media, journal, thick=thick, removable=removable, ptpl=options.aptpl)
    await _make_luns(target, media, options)
    names = [options.name, *(name for name, _ in options.target)]
    if len(set(names)) < len(names) or max(len(names), len(options.iscsi_port)) > MAX_PORTALS:
        raise SetupError(f"--target: give each a name of its own, and the array at most {MAX_PORTALS} of them")
    portals = Portals(
        target,
        options.name,
        _secrets(options.chap),
        lambda lun: lun not in thick,
        logs.OncePerSender(log),
        dict(options.target),
    )
    doors: list[san_pb2.SanPortal] = []

    def register(server: grpc.aio.Server) -> None:
        paths = Paths(target, options.name, logs.OncePerSender(log))
        san_pb2_grpc.add_SanServicer_to_server(paths, server)
        san_pb2_grpc.add_SanAdminServicer_to_server(Admin(target, media, journal, portals, doors), server)
        if options.allow_chaos:
            san_pb2_grpc.add_SanChaosServicer_to_server(Chaos(target), server)

    services = (*SERVICES, *CHAOS_SERVICES) if options.allow_chaos else SERVICES
    async with contextlib.AsyncExitStack() as stack:
        bound: dict[str, int] = {}
        for index, port in enumerate(options.port or [0]):
            served = await servers.serve(register, services, options.bind, port)
            stack.push_async_callback(served.stop)
            bound["grpc" if index == 0 else f"grpc{index + 1}"] = served.port
            doors.append(san_pb2.SanPortal(transport=GRPC, address=address_text(options.bind, served.port)))
        stack.push_async_callback(portals.close, "the array stops")
        for index, port in enumerate(options.iscsi_port):
            bound["iscsi" if index == 0 else f"iscsi{index + 1}"] = await portals.serve(options.bind, port)
        if options.metrics_port is not None:
            from . import metrics  # what serves HTTP takes longer to load than all else together

            port, end = await metrics.serve(lambda: numbers(target, portals), options.bind, options.metrics_port)
            stack.push_async_callback(end)
            bound["metrics"] = port
        log.info("array serves", name=options.name, ports=bound, luns=sorted(media.images))
        ready.announce(options.ready_fd, options.ready_file, bound)
        asked = asyncio.create_task(stop.event.wait(), name="stop signal")
        await asyncio.wait((asked, target.failed), return_when=asyncio.FIRST_COMPLETED)
        if target.failed.done():
            asked.cancel()
            target.failed.result()
        log.info("array stops", reason=stop.reason)
        target.end_sessions("the array stops")


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one array; returns the exit status."""
    options = _parser().parse_args(arguments)
    parent.tie(options.die_with_parent, options.parent_fd)
    termination.install(options.termination_file)
    log = logs.configure("san", file=options.log, level=options.log_level)
    try:
        media = Media(options.data, power_loss_safe=options.power_loss_safe, write_cache=options.write_cache == "on")
        journal = Journal(options.data)
    except (MediaError, OSError) as error:
        return _give_up(EXIT_USAGE, str(error))
    try:
        loop.run(_serve(options, media, journal), options.loop)
    except SetupError as error:
        return _give_up(EXIT_USAGE, str(error))
    except ports.PortBusy as error:
        return _give_up(EXIT_BUSY_PORT, str(error))
    except Exception as error:
        termination.report(error)
        log.error("the array cannot go on", error=str(error), exc_info=True)
        return _give_up(EXIT_MEDIUM, f"cannot go on: {error}")
    journal.close()
    media.close()
    return 0


def _give_up(status: int, why: str) -> int:
    termination.report(why)
    print(f"san: {why}", file=sys.stderr)
    return status


if __name__ == "__main__":
    sys.exit(main())
