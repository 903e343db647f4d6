"""`hvc --module san.witness`: runs a file share witness, a cloud witness, or both.

Serves until it is stopped or a disk operation fails. Exit status: 0 after a graceful stop, 2 for bad arguments or an
unusable directory, 3 if the port is in use, 4 after a disk error.
"""

import argparse
import asyncio
import contextlib
import sys
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final

import grpc
import grpc.aio

from hvcluster.v1 import share_pb2_grpc
from model.cluster.definition import FileWitnessKind
from model.lab import blob_account
from runtime.process import http_server, logs, loop, parent, ports, ready, termination
from runtime.process.config import BadConfig, WitnessConfig, from_arguments
from runtime.process.config import add_argument as add_config
from runtime.rpc import servers
from runtime.security import credentials

from .services import SERVICE, Failed, FileShare, blobs
from .share import Share, ShareError

EXIT_USAGE: Final = 2
EXIT_BUSY_PORT: Final = 3
EXIT_DISK: Final = 4
BOTH: Final = "both"

End = Callable[[], Awaitable[None]]


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="hvc --module san.witness",
        epilog="An option replaces the value in --config.",
        description="A file share (gRPC) or a blob container (HTTP) that keeps one small file for each cluster.",
    )
    kinds = [kind.value for kind in FileWitnessKind]
    text = f"witness type; `{BOTH}` serves a file share on --port and blobs on the next port (default: {kinds[0]})"
    parser.add_argument("--kind", choices=[*kinds, BOTH], help=text)
    add_config(parser, WitnessConfig, required=False)
    parser.add_argument("--data", type=Path, metavar="DIR", help="directory for witness files")
    text = "cloud only: accept only requests signed with the key from the connection string in FILE"
    parser.add_argument("--account", type=Path, metavar="FILE", help=text)
    parser.add_argument(
        "--power-loss-safe",
        action=argparse.BooleanOptionalAction,
        help="flush to disk before replying (default); otherwise data survives only a crash of the process",
    )
    parser.add_argument("--bind", metavar="ADDRESS", help=f"default: {ports.LOOPBACK}")
    parser.add_argument("--port", type=int, help="port to listen on (0: any)")
    parser.add_argument("--log", type=Path, metavar="FILE", help="default: standard error")
    parser.add_argument("--log-level", choices=logs.LEVELS, default="info")
    credentials.add_argument(parser)
    ready.add_arguments(parser)
    parent.add_arguments(parser)
    termination.add_argument(parser)
    loop.add_argument(parser)
    return parser


async def _serve(flags: argparse.Namespace, config: WitnessConfig, share: Share) -> int:
    log = logs.get()
    stop = loop.install()
    failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def fail(error: OSError) -> None:
        termination.report(error)
        log.error("disk error", error=str(error))
        if not failed.done():
            failed.set_result(None)

    async with contextlib.AsyncExitStack() as stack:
        listening: dict[str, int] = {}
        if config.kind != FileWitnessKind.CLOUD.value:
            listening["grpc"], end = await _serve_share(config, share, fail)
            stack.push_async_callback(end)
        if config.kind != FileWitnessKind.FILE_SHARE.value:
            port = config.port + 1 if config.kind == BOTH and config.port else config.port
            listening["http"], end = await _serve_blobs(config, port, share, fail)
            stack.push_async_callback(end)
        ready.announce(flags.ready_fd, flags.ready_file, listening)
        stop_requested = asyncio.create_task(stop.event.wait(), name="stop signal")
        await asyncio.wait((stop_requested, failed), return_when=asyncio.FIRST_COMPLETED)
        stop_requested.cancel()
    return EXIT_DISK if failed.done() else 0


async def _serve_share(config: WitnessConfig, share: Share, fail: Failed) -> tuple[int, End]:
    def register(server: grpc.aio.Server) -> None:
        share_pb2_grpc.add_FileShareServicer_to_server(FileShare(share, fail), server)

    served = await servers.serve(register, [SERVICE], config.bind, config.port)
    logs.get().info("file share started", port=served.port)
    return served.port, served.stop


async def _serve_blobs(config: WitnessConfig, port: int, share: Share, fail: Failed) -> tuple[int, End]:
    account = None if config.account is None else blob_account.load(config.account)
    port, stop = await http_server.serve(blobs(share, fail, account), config.bind, port)
    logs.get().info("blob container started", port=port)
    own = credentials.own()
    if own is None:
        return port, stop
    watcher = asyncio.create_task(own.watch(), name="credentials")

    async def end() -> None:
        watcher.cancel()
        await stop()

    return port, end


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the witness and return the exit status."""
    flags = _parser().parse_args(arguments)
    parent.tie(flags.die_with_parent, flags.parent_fd)
    termination.install(flags.termination_file)
    try:
        config = from_arguments(WitnessConfig, flags)
    except BadConfig as error:
        return _fail(EXIT_USAGE, str(error))
    credentials.adopt_or_exit(flags.credentials, config.bind)
    logs.configure("witness", file=flags.log, level=flags.log_level)
    try:
        share = Share(config.data, config.power_loss_safe)
    except (ShareError, OSError) as error:
        return _fail(EXIT_USAGE, f"cannot start: {error}")
    try:
        return loop.run(_serve(flags, config, share), flags.loop)
    except ports.PortBusy as error:
        return _fail(EXIT_BUSY_PORT, str(error))
    except blob_account.BadAccount as error:
        return _fail(EXIT_USAGE, f"--account: {error}")
    finally:
        share.close()


def _fail(status: int, reason: str) -> int:
    termination.report(reason)
    print(f"san.witness: {reason}", file=sys.stderr)
    return status


if __name__ == "__main__":
    sys.exit(main())
