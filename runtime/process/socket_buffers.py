"""Sends block data without copying it more often than necessary (decision 0061)."""

import asyncio
import os
from typing import Final

MAX_PARTS: Final = 1_024  # IOV_MAX


def send_parts(transport: asyncio.Transport, descriptor: int, parts: list[bytes | memoryview]) -> None:
    """Send `parts` with one system call if possible, and leave the rest to the transport and its flow control.

    `descriptor` is that of the transport's socket. The transport alone would join the parts or wait for the next turn
    of the loop. Nothing is sent if it is closing.
    """
    if transport.is_closing():
        return
    if transport.get_write_buffer_size():
        transport.writelines(parts)
        return
    try:
        sent = os.writev(descriptor, parts[:MAX_PARTS])
    except OSError:  # the socket is full or broken; the transport handles both
        sent = 0
    if sent == sum(map(len, parts)):
        return
    for index, part in enumerate(parts):
        if sent < len(part):
            transport.writelines([memoryview(part)[sent:], *parts[index + 1 :]])
            return
        sent -= len(part)
