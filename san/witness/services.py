"""Serves witness files: over gRPC as a file share, and over HTTP as blobs.

Invalid requests are refused. A disk error ends the process, because stored data may have been lost.
"""

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from typing import Final, TypeAlias
from urllib.parse import urlsplit

import grpc
import grpc.aio
from aiohttp import web

from hvcluster.v1 import share_pb2, share_pb2_grpc
from model.lab.blob_account import BlobAccount
from model.storage.witness_file import (
    MAX_FILE_BYTES,
    NO_FILE,
    ReadFile,
    ShareOutcome,
    ShareReply,
    ShareRequest,
    WriteFile,
)
from runtime.process import logs, origin
from runtime.rpc import guard
from runtime.security import credentials
from runtime.witness import shared_key
from runtime.witness.witness_file import cluster_of

from .share import Share, ShareError

SERVICE: Final = share_pb2.DESCRIPTOR.services_by_name["FileShare"].full_name
CONTAINER: Final = "msft-cloud-witness"

Failed = Callable[[OSError], None]
Handler: TypeAlias = Callable[[web.Request], Awaitable[web.StreamResponse]]
_AUTHENTICATION_FAILED: Final = {"x-ms-error-code": "AuthenticationFailed"}


class FileShare(share_pb2_grpc.FileShareServicer):
    """The gRPC file share service. `failed` is called on a disk error."""

    def __init__(self, share: Share, failed: Failed) -> None:
        self._share = share
        self._failed = failed

    async def Read(
        self,
        request: share_pb2.ReadFileRequest,
        context: grpc.aio.ServicerContext[share_pb2.ReadFileRequest, share_pb2.FileReply],
    ) -> share_pb2.FileReply:
        """Return the file's content and version."""
        await _require_cluster(request.cluster_id, context)
        try:
            return _reply(self._share.execute(request.cluster_id, ReadFile()))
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
        """Replace the file if it still has the expected version."""
        await _require_cluster(request.cluster_id, context)
        try:
            return _reply(self._share.execute(request.cluster_id, WriteFile(request.data, request.expected)))
        except ShareError as error:
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, str(error))
        except OSError as error:
            self._failed(error)
            await context.abort(grpc.StatusCode.UNAVAILABLE, str(error))


async def _require_cluster(cluster_id: str, context: guard.Context) -> None:
    if (caller := guard.caller()) is not None and caller.cluster not in ("", cluster_of(cluster_id)):
        await guard.refuse(context, "the witness file belongs to another cluster")


def _reply(reply: ShareReply) -> share_pb2.FileReply:
    return share_pb2.FileReply(done=reply.outcome is ShareOutcome.DONE, data=reply.data, version=reply.version)


def _is_from_node(request: web.Request, own: credentials.Credentials) -> bool:
    """Return True if a node of the blob's cluster has signed the request with its own key."""
    name = request.headers.get("Authorization", "").partition(" ")[2].partition(":")[0]
    node, account = own.member(name), shared_key.of_node(own, name)
    if node is None or account is None or node.cluster != cluster_of(request.match_info.get("cluster", node.cluster)):
        return False
    return shared_key.admits(account, request.method, str(request.url), dict(request.headers), datetime.now(UTC))


def blobs(share: Share, failed: Failed, account: BlobAccount | None = None) -> web.Application:
    """Build the blob API that a cloud witness needs: GET, HEAD and conditional PUT of one blob per cluster.

    If `account` is given, blobs are served under `/ACCOUNT/` and requests must be signed with its key.
    """

    refused = logs.OncePerSender(logs.get())

    @web.middleware
    async def admit(request: web.Request, handler: Handler) -> web.StreamResponse:
        if origin.is_foreign(request.headers.get("Origin"), request.headers.get("Host")):
            raise web.HTTPForbidden(text=origin.REFUSAL)
        if account is not None and not shared_key.admits(
            account, request.method, str(request.url), dict(request.headers), datetime.now(UTC)
        ):
            raise web.HTTPForbidden(text="invalid signature for this account", headers=_AUTHENTICATION_FAILED)
        if account is None and (own := credentials.own()) is not None and not _is_from_node(request, own):
            refused.report("access-denied", request.remote or "unknown", "the request is not signed by a node")
            raise web.HTTPForbidden(text="invalid signature for this account", headers=_AUTHENTICATION_FAILED)
        return await handler(request)

    def execute(request: web.Request, share_request: ShareRequest) -> ShareReply:
        try:
            return share.execute(request.match_info["cluster"], share_request)
        except ShareError as error:
            raise web.HTTPConflict(text=str(error)) from None
        except OSError as error:
            failed(error)
            raise web.HTTPServiceUnavailable(text=str(error)) from None

    async def get(request: web.Request) -> web.Response:
        reply = execute(request, ReadFile())
        if reply.version == NO_FILE:
            raise web.HTTPNotFound(text="blob not found", headers={"x-ms-error-code": "BlobNotFound"})
        return web.Response(body=reply.data, headers={"ETag": f'"{reply.version}"'})

    async def put(request: web.Request) -> web.Response:
        match, none_match = request.headers.get("If-Match"), request.headers.get("If-None-Match")
        if (match is None) == (none_match is None) or none_match not in (None, "*"):
            raise web.HTTPBadRequest(text="send either If-Match with an ETag or If-None-Match: *")
        expected = NO_FILE if match is None else match.strip('"')
        reply = execute(request, WriteFile(await request.read(), expected))
        if reply.outcome is not ShareOutcome.DONE:
            raise web.HTTPPreconditionFailed(text="the ETag does not match")
        return web.Response(status=201, headers={"ETag": f'"{reply.version}"'})

    application = web.Application(client_max_size=MAX_FILE_BYTES, middlewares=[admit])
    prefix = "" if account is None else urlsplit(account.endpoint).path
    application.router.add_get(f"{prefix}/{CONTAINER}/{{cluster}}", get)
    application.router.add_put(f"{prefix}/{CONTAINER}/{{cluster}}", put)
    return application
