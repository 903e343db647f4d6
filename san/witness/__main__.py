"""`python -m san.witness`: serves a file share witness, or a cloud witness, as a process.

Opens the directory, and serves until it is told to stop or until its disk refuses.

Exit status: 0 after a polite stop, 2 for bad arguments or a directory that cannot be used, 3 for a busy port, 4 when
the disk refused.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import fcntl
import os
import re
import sys
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, TypeAlias
from urllib.parse import urlsplit

import grpc
import grpc.aio
from aiohttp import web

from hvcluster.v1 import share_pb2, share_pb2_grpc
from model.cluster.definition import FileWitnessKind
from model.storage.witness_file import (
    MAX_FILE_BYTES,
    NO_FILE,
    ReadFile,
    ShareAnswer,
    ShareOutcome,
    ShareRequest,
    StoredFile,
    WriteFile,
    carried_out,
)
from runtime.process import http_server, logs, loop, origin, parent, ports, ready, termination
from runtime.rpc import servers
from runtime.witness import blob_account, witness_file
from runtime.witness.blob_account import BlobAccount
from runtime.witness.witness_file import FILE, LOCK

# ----------------------------------------------------------------------------------------------------------------------
# Serves witness files, one for each cluster: over gRPC as a file share, over HTTP as blobs.
#
# Each file lies in a folder of its own, and one process has the directory, by a lock on it. An answer leaves when what
# it says is on the disk. A file carries its version, so that no version is used twice. A request that makes no sense is
# refused; a disk that refuses ends the process, for what it had may be lost.

MAX_CLUSTERS: Final = 1_000
"""A share serves the labs of one machine; more folders than that are somebody's mistake."""
CLUSTER_ID: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
"""What may be the name of a folder: it comes from the wire."""


class ShareError(Exception):
    """The directory cannot be used, or what lies in it is not ours."""


class Share:
    """All witness files in one directory. Raises OSError when the disk refuses: nothing may be answered then."""

    def __init__(self, directory: Path, power_loss_safe: bool = True) -> None:
        self._directory = directory
        self._safe = power_loss_safe
        directory.mkdir(parents=True, exist_ok=True)
        self._lock = os.open(directory / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(self._lock)
            raise ShareError(f"{directory} is in use by another process") from None
        self._files: dict[str, StoredFile] = {}

    def close(self) -> None:
        """Let another process have the directory."""
        with contextlib.suppress(OSError):
            os.close(self._lock)

    def ask(self, cluster_id: str, request: ShareRequest) -> ShareAnswer:
        """Carry out one request, durably. Raises ShareError, OSError."""
        before = self._read(cluster_id)
        after, answer = carried_out(before, request)
        if after is not before:
            witness_file.store(self._path(cluster_id), after, self._safe)
            self._files[cluster_id] = after
        return answer

    def _path(self, cluster_id: str) -> Path:
        return self._directory / cluster_id / FILE

    def _read(self, cluster_id: str) -> StoredFile:
        if not CLUSTER_ID.fullmatch(cluster_id):
            raise ShareError(f"{cluster_id[:64]!r} is no cluster id")
        known = self._files.get(cluster_id)
        if known is None:
            if len(self._files) >= MAX_CLUSTERS:
                raise ShareError(f"more than {MAX_CLUSTERS} clusters")
            known = self._files[cluster_id] = self._load(cluster_id)
        return known

    def _load(self, cluster_id: str) -> StoredFile:
        try:
            return witness_file.load(self._path(cluster_id))
        except witness_file.NotAWitness as error:
            raise ShareError(str(error)) from None


SERVICE: Final = share_pb2.DESCRIPTOR.services_by_name["FileShare"].full_name
CONTAINER: Final = "msft-cloud-witness"

Failed = Callable[[OSError], None]
Handler: TypeAlias = Callable[[web.Request], Awaitable[web.StreamResponse]]
_AUTHENTICATION_FAILED: Final = {"x-ms-error-code": "AuthenticationFailed"}


class FileShare(share_pb2_grpc.FileShareServicer):
    """The file share. `failed` is told when the disk refuses."""

    def __init__(self, share: Share, failed: Failed) -> None:
        self._share = share
        self._failed = failed

    async def Read(
        self,
        request: share_pb2.ReadFileRequest,
        context: grpc.aio.ServicerContext[share_pb2.ReadFileRequest, share_pb2.FileReply],
    ) -> share_pb2.FileReply:
        """What stands in the file."""
        try:
            return _reply(self._share.ask(request.cluster_id, ReadFile()))
        except ShareError as error:
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, str(error))
        except OSError as error:
            self._failed(error)
            await context.abort(grpc.StatusCode.UNAVAILABLE, str(error))

    async def Replace(
        self,
        request: share_pb2.ReplaceFileRequest,
        context: grpc.aio.ServicerContext[share_pb2.ReplaceFileRequest, share_pb2.FileReply],
    ) -> share_pb2.FileReply:
        """Write the file over the version that was read."""
        try:
            return _reply(self._share.ask(request.cluster_id, WriteFile(request.data, request.expected)))
        except ShareError as error:
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, str(error))
        except OSError as error:
            self._failed(error)
            await context.abort(grpc.StatusCode.UNAVAILABLE, str(error))


def _reply(answer: ShareAnswer) -> share_pb2.FileReply:
    return share_pb2.FileReply(done=answer.outcome is ShareOutcome.DONE, data=answer.data, version=answer.version)


def blobs(share: Share, failed: Failed, account: BlobAccount | None = None) -> web.Application:
    """What a cloud witness needs of a blob service: GET, HEAD and a conditional PUT of one blob a cluster.

    With an account, only requests that are signed with its key are served, under `/ACCOUNT/`.
    """

    @web.middleware
    async def admit(request: web.Request, handler: Handler) -> web.StreamResponse:
        if origin.is_foreign(request.headers.get("Origin"), request.headers.get("Host")):
            raise web.HTTPForbidden(text=origin.REFUSAL)
        if account is not None and not account.admits(
            request.method, str(request.url), dict(request.headers), datetime.now(UTC)
        ):
            raise web.HTTPForbidden(text="the signature is not this account's", headers=_AUTHENTICATION_FAILED)
        return await handler(request)

    def ask(request: web.Request, question: ShareRequest) -> ShareAnswer:
        try:
            return share.ask(request.match_info["cluster"], question)
        except ShareError as error:
            raise web.HTTPConflict(text=str(error)) from None
        except OSError as error:
            failed(error)
            raise web.HTTPServiceUnavailable(text=str(error)) from None

    async def get(request: web.Request) -> web.Response:
        answer = ask(request, ReadFile())
        if answer.version == NO_FILE:
            raise web.HTTPNotFound(text="there is no such blob", headers={"x-ms-error-code": "BlobNotFound"})
        return web.Response(body=answer.data, headers={"ETag": f'"{answer.version}"'})

    async def put(request: web.Request) -> web.Response:
        match, none_match = request.headers.get("If-Match"), request.headers.get("If-None-Match")
        if (match is None) == (none_match is None) or none_match not in (None, "*"):
            raise web.HTTPBadRequest(text="say If-Match with an ETag, or If-None-Match: *")
        expected = NO_FILE if match is None else match.strip('"')
        answer = ask(request, WriteFile(await request.read(), expected))
        if answer.outcome is not ShareOutcome.DONE:
            raise web.HTTPPreconditionFailed(text="the blob has another ETag")
        return web.Response(status=201, headers={"ETag": f'"{answer.version}"'})

    application = web.Application(client_max_size=MAX_FILE_BYTES, middlewares=[admit])
    prefix = "" if account is None else urlsplit(account.endpoint).path
    application.router.add_get(f"{prefix}/{CONTAINER}/{{cluster}}", get)
    application.router.add_put(f"{prefix}/{CONTAINER}/{{cluster}}", put)
    return application


# ----------------------------------------------------------------------------------------------------------------------
# The process.

EXIT_USAGE: Final = 2
EXIT_BUSY_PORT: Final = 3
EXIT_DISK: Final = 4

End = Callable[[], Awaitable[None]]


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m san.witness",
        description="A file share (gRPC) or a blob container (HTTP) that keeps one small file for each cluster.",
    )
    kinds = [kind.value for kind in FileWitnessKind]
    parser.add_argument("--kind", choices=kinds, default=kinds[0], help="what it is (%(default)s)")
    parser.add_argument("--data", type=Path, required=True, metavar="DIR", help="where the files lie")
    text = "serve only who signs with this account; FILE holds its connection string (cloud only)"
    parser.add_argument("--account", type=Path, metavar="FILE", help=text)
    parser.add_argument(
        "--power-loss-safe",
        action=argparse.BooleanOptionalAction,
        default=True,
        help="flush to the device before answering; without it a killed witness loses nothing, a killed machine may",
    )
    parser.add_argument("--bind", default=ports.LOOPBACK, metavar="ADDRESS", help="default: %(default)s")
    parser.add_argument("--port", type=int, default=0, help="0: any")
    parser.add_argument("--log", type=Path, metavar="FILE", help="default: standard error")
    parser.add_argument("--log-level", choices=logs.LEVELS, default="info")
    ready.add_arguments(parser)
    parent.add_arguments(parser)
    termination.add_argument(parser)
    loop.add_argument(parser)
    return parser


async def _serve(options: argparse.Namespace, share: Share) -> int:
    log = logs.get()
    stop = loop.install()
    failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def fail(error: OSError) -> None:
        termination.report(error)
        log.error("the disk refused", error=str(error))
        if not failed.done():
            failed.set_result(None)

    serve = _serve_blobs if options.kind == FileWitnessKind.CLOUD.value else _serve_share
    end = await serve(options, share, fail)
    try:
        asked = asyncio.create_task(stop.event.wait(), name="stop signal")
        await asyncio.wait((asked, failed), return_when=asyncio.FIRST_COMPLETED)
        asked.cancel()
    finally:
        await end()
    return EXIT_DISK if failed.done() else 0


async def _serve_share(options: argparse.Namespace, share: Share, fail: Failed) -> End:
    def register(server: grpc.aio.Server) -> None:
        share_pb2_grpc.add_FileShareServicer_to_server(FileShare(share, fail), server)

    served = await servers.serve(register, [SERVICE], options.bind, options.port)
    ready.announce(options.ready_fd, options.ready_file, {"grpc": served.port})
    logs.get().info("file share serves", port=served.port)
    return served.stop


async def _serve_blobs(options: argparse.Namespace, share: Share, fail: Failed) -> End:
    account = None if options.account is None else blob_account.load(options.account)
    port, stop = await http_server.serve(blobs(share, fail, account), options.bind, options.port)
    ready.announce(options.ready_fd, options.ready_file, {"http": port})
    logs.get().info("blob container serves", port=port)
    return stop


def main(arguments: Sequence[str] | None = None) -> int:
    """Run it; returns the exit status."""
    options = _parser().parse_args(arguments)
    parent.tie(options.die_with_parent, options.parent_fd)
    termination.install(options.termination_file)
    logs.configure("witness", file=options.log, level=options.log_level)
    try:
        share = Share(options.data, options.power_loss_safe)
    except (ShareError, OSError) as error:
        return _give_up(EXIT_USAGE, f"cannot start: {error}")
    try:
        return loop.run(_serve(options, share), options.loop)
    except ports.PortBusy as error:
        return _give_up(EXIT_BUSY_PORT, str(error))
    except blob_account.BadAccount as error:
        return _give_up(EXIT_USAGE, f"--account: {error}")
    finally:
        share.close()


def _give_up(status: int, why: str) -> int:
    termination.report(why)
    print(f"san.witness: {why}", file=sys.stderr)
    return status


if __name__ == "__main__":
    sys.exit(main())
