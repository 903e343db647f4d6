"""The embedded broker's sockets and timers.

Each client's `MqttConnection` decodes packets for `core` and sends its output. A client is disconnected if it sends no
CONNECT in time or is silent for 1.5 times its keepalive [MQTT 3.1.2.10]. If a client stops reading, messages to
it are dropped, and eventually it is disconnected.

With credentials, a client needs the lab's token or a certificate, and may use only its topics in the access table.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from typing import cast

from model.values import replace
from runtime.process.connections import ConnectionLimit, enable_keepalive, raise_open_file_limit
from runtime.security import access
from runtime.security.access import Principal
from runtime.security.credentials import Credentials, matches

from . import codec
from .core import Broker, MqttSession

CONNECT_TIMEOUT_S = 5.0
"""A connection that sends no CONNECT within this time is closed."""
DROP_ABOVE_BYTES = 256 * 1024
"""Messages to a client are dropped while its unsent data exceeds this size (about a thousand heartbeats).

A client that has fallen behind, such as a frozen node, needs only the newest heartbeats.
"""
CLOSE_ABOVE_BYTES = 1024 * 1024
"""A client is disconnected if more than this much data is waiting for it, because it is not reading its replies."""
LISTEN_BACKLOG = 256
"""The backlog is large because all nodes reconnect at the same moment after a broker restart."""

Note = Callable[[str, str], None]
"""A logging callback, `note(text, subject)`. The subject is a client identifier or an address."""


class MqttConnection(asyncio.Protocol):
    """One client connection. Implements the core's `ClientLink`."""

    def __init__(
        self,
        broker: Broker,
        connections: set[MqttConnection],
        limit: ConnectionLimit,
        note: Note,
        credentials: Credentials | None = None,
    ) -> None:
        self._credentials = credentials
        self._principal: Principal | None = None
        self._handshake: asyncio.Task[None] | None = None
        self._limit = limit
        self._broker = broker
        self._connections = connections
        self._note = note
        self._decoder = codec.Decoder()
        self._session: MqttSession | None = None
        self._transport: asyncio.Transport
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._timeout_s = CONNECT_TIMEOUT_S
        self._last_received_at = 0.0
        self._slow = False
        self._ended = False
        self._peer = ""

    @property
    def busy(self) -> bool:
        """True once the client has sent CONNECT. Until then, the connection may be closed to make room for another."""
        return self._session is not None

    def evict(self) -> None:
        """Close the connection immediately."""
        self._ended = True
        self._transport.abort()
        if self._handshake is not None:
            self._handshake.cancel()

    def close_if_revoked(self) -> None:
        """Disconnect a client that has lost access. TLS checks a certificate only on connecting."""
        credentials, principal = self._credentials, self._principal
        if credentials is not None and principal is not None and credentials.member(principal.name) != principal:
            self._reject("access denied: the client has lost access")

    # --- asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports match this interface but are not subclasses
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=DROP_ABOVE_BYTES)
        if self._handshake is not None:  # the second call, with the TLS transport
            self._handshake = None
            if self._ended:
                self._transport.abort()
            return
        peer = transport.get_extra_info("peername")
        self._peer = f"{peer[0]}" if peer else "unknown"
        self._connections.add(self)
        self._last_received_at = self._loop.time()
        self._timer = self._loop.call_later(self._timeout_s, self._check_silence)
        if not self._limit.admit(self):
            self.evict()
        elif self._credentials is not None and self._credentials.tls is not None:
            self._start_tls(self._credentials)

    def _start_tls(self, credentials: Credentials) -> None:
        """Hand the socket to a TLS transport. A TLS listener would report no failures, and keep its first certificate.

        `loop.start_tls` cannot be used: `pause_reading` has no effect in `connection_made`, so the plain transport
        could read the ClientHello.
        """
        accepted: socket.socket = self._transport.get_extra_info("socket").dup()
        self._transport.set_protocol(asyncio.Protocol())
        self._transport.abort()

        async def handshake() -> None:
            try:
                context = credentials.mqtt_context(server=True)
                await self._loop.connect_accepted_socket(lambda: self, accepted, ssl=context)
            except ssl.SSLError as error:
                self._note(f"access denied: TLS handshake failed: {error}", self._subject())
            except OSError:
                pass  # the client has gone

        def finish(_: object) -> None:
            if self._handshake is not None:
                accepted.close()
                self.connection_lost(None)

        self._handshake = self._loop.create_task(handshake(), name="TLS handshake")
        self._handshake.add_done_callback(finish)

    def data_received(self, data: bytes) -> None:
        if self._ended:
            return
        self._last_received_at = self._loop.time()
        try:
            for packet in self._decoder.feed(data):
                if self._ended:
                    return
                self._packet(packet)
        except codec.WrongProtocol as error:
            self.send(codec.connack(codec.ConnectCode.WRONG_PROTOCOL))
            self._reject(str(error))
        except codec.MalformedPacket as error:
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

    # --- core.ClientLink

    def send(self, data: bytes) -> None:
        if self._ended:
            return
        if self._transport.get_write_buffer_size() > CLOSE_ABOVE_BYTES:
            self._reject("client does not read its replies")
            return
        self._transport.write(data)

    def offer(self, data: bytes) -> bool:
        if self._slow or self._ended:
            return False
        self._transport.write(data)
        return True

    def close(self, reason: str) -> None:
        self._ended = True
        if self._slow or self._handshake:
            self.evict()
        else:
            self._transport.close()

    # --- helpers

    def _packet(self, packet: codec.Packet) -> None:
        if self._session is not None:
            self._broker.handle(self._session, packet)
            return
        if not isinstance(packet, codec.Connect):
            raise codec.MalformedPacket("first packet is not CONNECT")
        self._session = self._log_in(packet)
        self._timeout_s = packet.keepalive_s * 1.5
        assert self._timer is not None
        self._timer.cancel()
        if self._timeout_s and self._session is not None:
            self._timer = self._loop.call_later(self._timeout_s, self._check_silence)

    def _log_in(self, packet: codec.Connect) -> MqttSession | None:
        credentials = self._credentials
        if credentials is None:
            return self._broker.connect(packet, self)
        if credentials.tls is None:
            if packet.user == access.MQTT_USER and matches(packet.password, credentials.token):
                return self._broker.connect(packet, self, access.topics_of(None))
            reason = "the lab's token is required"
        else:
            subject = self._transport.get_extra_info("peercert")["subject"]
            name = ",".join(value for part in subject for key, value in part if key == "commonName")
            self._principal = credentials.member(name)
            if self._principal is not None:  # with another identifier, it could take over the session of another node
                return self._broker.connect(replace(packet, client_id=name), self, access.topics_of(self._principal))
            reason = f"{name!r} is evicted or does not belong to this lab"
        self.send(codec.connack(codec.ConnectCode.NOT_AUTHORIZED))
        self._reject(f"access denied: {reason}")
        return None

    def _check_silence(self) -> None:
        remaining_s = self._last_received_at + self._timeout_s - self._loop.time()
        if remaining_s <= 0:
            self._reject(f"silent for {self._timeout_s:g} s")
        else:
            self._timer = self._loop.call_later(remaining_s, self._check_silence)

    def _reject(self, reason: str) -> None:
        """Disconnect the client. Its will, if any, is published once the connection has closed."""
        self._note(f"connection closed: {reason}", self._subject())
        self._ended = True
        if self._handshake or self._session or self._transport.get_write_buffer_size() > DROP_ABOVE_BYTES:
            self.evict()
        else:
            self._transport.close()

    def _subject(self) -> str:
        if self._session is not None:
            return self._session.client_id
        return self._peer


class Server:
    """A listening broker. Create it with `listen` and stop it with `close`."""

    def __init__(self, broker: Broker, server: asyncio.Server, connections: set[MqttConnection]) -> None:
        self.broker = broker
        self._server = server
        self._connections = connections

    @classmethod
    async def listen(cls, address: str, port: int, note: Note, credentials: Credentials | None = None) -> Server:
        """Listen on `address:port` (0: any free port). Raises OSError if the address cannot be bound."""
        broker = Broker(note)
        connections: set[MqttConnection] = set()
        limit = ConnectionLimit(raise_open_file_limit() * 3 // 4)
        loop = asyncio.get_running_loop()
        server = await loop.create_server(
            lambda: MqttConnection(broker, connections, limit, note, credentials), address, port, backlog=LISTEN_BACKLOG
        )
        enable_keepalive(server)
        return cls(broker, server, connections)

    @property
    def port(self) -> int:
        """The bound port."""
        port = self._server.sockets[0].getsockname()[1]
        assert isinstance(port, int)
        return port

    def close_revoked(self) -> None:
        """Disconnect the clients that have lost access."""
        for connection in tuple(self._connections):
            connection.close_if_revoked()

    async def close(self) -> None:
        """Stop listening and disconnect all clients, without delivering their wills."""
        self._server.close()
        for connection in tuple(self._connections):
            connection.close("broker is shutting down")
        await self._server.wait_closed()
