"""The MQTT client of the nodes and the switch."""

import socket
from typing import Any

import aiomqtt


class MqttClient(aiomqtt.Client):
    """An aiomqtt client that never leaves a closed socket in the event loop.

    aiomqtt 2.5 starts to watch a socket for writing one loop iteration after a message is queued. By then the
    connection may be closed, as happens when a process wakes from a freeze, and another file may have its number.
    """

    def _on_socket_register_write(self, client: Any, userdata: object, sock: socket.socket) -> None:
        def write() -> None:
            try:
                client.loop_write()
            except Exception as error:  # noqa: BLE001 - raised where the client is awaited
                if not self._disconnected.done():
                    self._disconnected.set_exception(error)

        def watch() -> None:
            if client.socket() is sock and client.want_write():
                self._loop.add_writer(sock.fileno(), write)

        self._loop.call_soon_threadsafe(watch)
