"""`hvc --module runtime.broker --port P --name A`: runs one heartbeat network in a process of its own."""

from __future__ import annotations

import argparse
import asyncio
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import cast

from runtime.process import logs, loop, parent, ports, ready, termination
from runtime.process.connections import ConnectionLimit, enable_keepalive, raise_open_file_limit

from . import codec
from .core import Broker, Session

# ----------------------------------------------------------------------------------------------------------------------
# Sockets and timers of the embedded broker.
#
# One `Connection` per client turns bytes into packets for `core`, and sends what `core` hands back. It also decides
# when a client is dropped: if CONNECT does not come soon, or after a silence of 1.5 times the keepalive [MQTT
# 3.1.2.10]. A client that does not read loses messages first and its connection second.

CONNECT_WITHIN_S = 5.0
"""A connection without CONNECT for so long is closed: ours send it at once."""
DROP_ABOVE_BYTES = 256 * 1024
"""Unsent bytes of one client above which messages to it are dropped: about a thousand heartbeats, all but the
newest of which are worthless to whoever reads them late (a frozen node, for instance).
"""
CLOSE_ABOVE_BYTES = 1024 * 1024
"""Unsent bytes above which the connection is closed: only a client that asks and never reads gets here."""
LISTEN_BACKLOG = 256
"""All nodes of a cluster reconnect within the same instant after a broker restart."""

Note = Callable[[str, str], None]
"""`note(text, subject)`: what a log should hold; the subject is a client identifier or an address."""


class Connection(asyncio.Protocol):
    """One client connection; the core's `Link`."""

    def __init__(self, broker: Broker, connections: set[Connection], limit: ConnectionLimit, note: Note) -> None:
        self._limit = limit
        self._broker = broker
        self._connections = connections
        self._note = note
        self._decoder = codec.Decoder()
        self._session: Session | None = None
        self._transport: asyncio.Transport
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._patience_s = CONNECT_WITHIN_S
        self._heard_at = 0.0
        self._slow = False
        self._ended = False

    @property
    def busy(self) -> bool:
        """True once the client has sent CONNECT. Other connections may be closed to make room."""
        return self._session is not None

    def evict(self) -> None:
        """Close the connection immediately."""
        self._ended = True
        self._transport.abort()

    # --- asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's are not of that class, only of that shape
        self._transport.set_write_buffer_limits(high=DROP_ABOVE_BYTES)
        self._connections.add(self)
        self._heard_at = self._loop.time()
        self._timer = self._loop.call_later(self._patience_s, self._check_silence)
        if not self._limit.admit(self):
            self.evict()

    def data_received(self, data: bytes) -> None:
        if self._ended:
            return
        self._heard_at = self._loop.time()
        try:
            for packet in self._decoder.feed(data):
                if self._ended:
                    return
                self._packet(packet)
        except codec.WrongProtocol as error:
            self.send(codec.connack(codec.ConnectCode.WRONG_PROTOCOL))
            self._reject(str(error))
        except codec.Malformed as error:
            self._reject(str(error))

    def pause_writing(self) -> None:
        self._slow = True

    def resume_writing(self) -> None:
        self._slow = False

    def connection_lost(self, exc: Exception | None) -> None:
        self._ended = True
        self._connections.discard(self)
        self._limit.release(self)
        if self._timer is not None:
            self._timer.cancel()
        if self._session is not None:
            self._broker.lost(self._session)

    # --- core.Link

    def send(self, data: bytes) -> None:
        if self._ended:
            return
        if self._transport.get_write_buffer_size() > CLOSE_ABOVE_BYTES:
            self._reject("client does not read its answers")
            return
        self._transport.write(data)

    def offer(self, data: bytes) -> bool:
        if self._slow or self._ended:
            return False
        self._transport.write(data)
        return True

    def close(self, reason: str) -> None:
        self._ended = True
        if self._slow:
            self._transport.abort()
        else:
            self._transport.close()

    # ---

    def _packet(self, packet: codec.Packet) -> None:
        if self._session is not None:
            self._broker.handle(self._session, packet)
            return
        if not isinstance(packet, codec.Connect):
            raise codec.Malformed("first packet is not CONNECT")
        self._session = self._broker.connect(packet, self)
        self._patience_s = packet.keepalive_s * 1.5
        assert self._timer is not None
        self._timer.cancel()
        if self._patience_s and self._session is not None:
            self._timer = self._loop.call_later(self._patience_s, self._check_silence)

    def _check_silence(self) -> None:
        left_s = self._heard_at + self._patience_s - self._loop.time()
        if left_s <= 0:
            self._reject(f"silent for {self._patience_s:g} s")
        else:
            self._timer = self._loop.call_later(left_s, self._check_silence)

    def _reject(self, reason: str) -> None:
        """Close by our choice; the will, if any, is published when the connection is gone."""
        self._note(f"connection closed: {reason}", self._subject())
        self._ended = True
        if self._transport.get_write_buffer_size() > DROP_ABOVE_BYTES or self._session is not None:
            self._transport.abort()
        else:
            self._transport.close()

    def _subject(self) -> str:
        if self._session is not None:
            return self._session.client_id
        peer = self._transport.get_extra_info("peername")
        return f"{peer[0]}" if peer else "unknown"


class Server:
    """A listening broker, made by `listen`, ended by `close`."""

    def __init__(self, broker: Broker, server: asyncio.Server, connections: set[Connection]) -> None:
        self.broker = broker
        self._server = server
        self._connections = connections

    @classmethod
    async def listen(cls, address: str, port: int, note: Note) -> Server:
        """Listen on `address:port` (0: any free port). Raises `OSError` where the address cannot be had."""
        broker = Broker(note)
        connections: set[Connection] = set()
        limit = ConnectionLimit(raise_open_file_limit() * 3 // 4)
        loop = asyncio.get_running_loop()
        server = await loop.create_server(
            lambda: Connection(broker, connections, limit, note), address, port, backlog=LISTEN_BACKLOG
        )
        enable_keepalive(server)
        return cls(broker, server, connections)

    @property
    def port(self) -> int:
        """The port really listened on."""
        port = self._server.sockets[0].getsockname()[1]
        assert isinstance(port, int)
        return port

    async def close(self) -> None:
        """Stop listening and cut every client; wills are lost, for nobody is left to hear them."""
        self._server.close()
        for connection in tuple(self._connections):
            connection.close("broker stops")
        await self._server.wait_closed()


# ----------------------------------------------------------------------------------------------------------------------
# The process.

BUSY_EXIT_STATUS = 3


def _arguments(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="hvc --module runtime.broker",
        description="MQTT 3.1.1 broker: one heartbeat network of a lab",
    )
    parser.add_argument("--bind", default=ports.LOOPBACK, metavar="ADDRESS", help="default: %(default)s")
    parser.add_argument("--port", type=int, required=True, help="0: any free port (the ready line tells which)")
    parser.add_argument("--name", required=True, help="of the heartbeat network, such as A")
    parser.add_argument("--cluster", help="named in log lines")
    parser.add_argument("--log-file", type=Path, help="default: standard error")
    parser.add_argument("--log-level", choices=logs.LEVELS, default="info")
    ready.add_arguments(parser)
    parent.add_arguments(parser)
    termination.add_argument(parser)
    loop.add_argument(parser)
    return parser.parse_args(arguments)


async def _serve(options: argparse.Namespace) -> int:
    log = logs.configure(f"bus-{options.name}", cluster=options.cluster, file=options.log_file, level=options.log_level)
    stop = loop.install()
    try:
        server = await Server.listen(options.bind, options.port, lambda text, subject: log.info(text, client=subject))
    except OSError as error:
        told = ports.busy(options.bind, options.port) if ports.is_busy(error) else error
        log.error("cannot listen", address=options.bind, port=options.port, error=str(told))
        return BUSY_EXIT_STATUS
    log.info("listening", address=options.bind, port=server.port)
    ready.announce(options.ready_fd, options.ready_file, {"mqtt": server.port})
    await stop.event.wait()
    counters = server.broker.counters
    await server.close()
    log.info(
        "stopped",
        reason=stop.reason,
        received=counters.received,
        delivered=counters.delivered,
        dropped=counters.dropped,
    )
    return 0


def main(arguments: Sequence[str] | None = None) -> int:
    """Serve until SIGTERM or SIGINT. Exit status 0, or 3 where the address cannot be had."""
    options = _arguments(arguments)
    parent.tie(options.die_with_parent, options.parent_fd)
    termination.install(options.termination_file)
    return loop.run(_serve(options), options.loop)


if __name__ == "__main__":
    sys.exit(main())
