"""gRPC between the processes of a lab, for those who answer: servers with health and reflection."""

from collections.abc import Callable, Iterable

import grpc
import grpc.aio
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection  # type: ignore[import-untyped]

from runtime.process import ports

from .channels import KEEPALIVE_MS, LIMITS, target

MAX_CONCURRENT_STREAMS = 1_024
"""Per connection: 64 nodes with a stream per path and some calls each stay far below."""
SERVER_GRACE_S = 0.5
"""What running calls get when a server stops politely."""
_SERVER_OPTIONS: list[tuple[str, int]] = [
    *LIMITS,
    ("grpc.so_reuseport", 0),  # two servers on one port would share its calls: the second is to hear that it is busy
    ("grpc.http2.min_ping_interval_without_data_ms", KEEPALIVE_MS // 2),
    ("grpc.http2.min_recv_ping_interval_without_data_ms", KEEPALIVE_MS // 2),
    ("grpc.server_handshake_timeout_ms", KEEPALIVE_MS),  # by default a silent connection is kept for two minutes
    ("grpc.max_concurrent_streams", MAX_CONCURRENT_STREAMS),
]


class Served:
    """A running server. `port` is the one really listened on; stop it with `await stop()`."""

    def __init__(self, server: grpc.aio.Server, port: int, health_service: health.aio.HealthServicer) -> None:
        self.server = server
        self.port = port
        self._health = health_service

    async def serving(self, service: str, ready: bool) -> None:
        """Change what the health service says about one service ("" is the whole process)."""
        await self._health.set(service, _health(ready))

    async def stop(self, grace_s: float = SERVER_GRACE_S) -> None:
        """Say "not serving", take no new calls, let running ones end within `grace_s`, cancel the rest."""
        await self._health.enter_graceful_shutdown()
        await self.server.stop(grace_s)


async def serve(
    register: Callable[[grpc.aio.Server], None],
    services: Iterable[str],
    address: str,
    port: int,
) -> Served:
    """Start a server on `address:port` (0: any free port), with health and reflection for the full names
    `services`.

    `register` adds the servicers. Raises `ports.PortBusy` where somebody else listens there, `OSError` where
    the address cannot be bound otherwise.
    """
    names = sorted(services)
    health_service = health.aio.HealthServicer()
    server = grpc.aio.server(options=_SERVER_OPTIONS)
    register(server)
    health_pb2_grpc.add_HealthServicer_to_server(health_service, server)
    reflection.enable_server_reflection(
        [*names, health_pb2.DESCRIPTOR.services_by_name["Health"].full_name, reflection.SERVICE_NAME], server
    )
    try:
        bound = server.add_insecure_port(target(address, port))
    except RuntimeError as error:
        await server.stop(None)
        raise _bind_error(address, port, str(error)) from None
    await server.start()
    for name in ("", *names):
        await health_service.set(name, _health(True))
    return Served(server, bound, health_service)


def _bind_error(address: str, port: int, said: str) -> OSError:
    """What grpc does not tell: why an address could not be bound. Found out by trying it once more."""
    try:
        if not ports.is_free(port, address):
            return ports.busy(address, port)
    except OSError as error:
        return OSError(error.errno, f"cannot listen on {address}:{port}: {error.strerror}")
    return OSError(f"cannot listen on {address}:{port}: {said}")


def _health(ready: bool) -> health_pb2.HealthCheckResponse.ServingStatus.ValueType:
    status = health_pb2.HealthCheckResponse
    return status.SERVING if ready else status.NOT_SERVING
