"""Forwards HTTP requests from a migrated VM's old host to its new one."""

import asyncio
from typing import Final

import aiohttp
from aiohttp import web

REDIRECT_TIMEOUT_S: Final = 10.0
"""How long a request waits for the new address; longer than any successful handover."""
LINGER_S: Final = 5.0
"""How long the old host keeps forwarding once it has the new address, for clients whose connections are idle."""
FORWARD_TIMEOUT_S: Final = 60.0  # the new owner may stall for as long as the guest's disk timeout


class Forwarder:
    """Forwards requests to a migrated VM."""

    def __init__(self) -> None:
        self._address: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._ended = asyncio.Event()
        self._session: aiohttp.ClientSession | None = None

    def redirect(self, address: str) -> None:
        """Set the VM's new HOST:PORT. Later calls are ignored."""
        if not self._address.done():
            self._address.set_result(address)

    def end(self) -> None:
        """Stop waiting for the new address and for clients."""
        self._ended.set()
        self._address.cancel()

    async def wait_until_done(self) -> None:
        """Wait until the forwarding period is over."""
        try:
            async with asyncio.timeout(REDIRECT_TIMEOUT_S):
                await asyncio.wait((self._address,))
            async with asyncio.timeout(LINGER_S):
                await self._ended.wait()
        except TimeoutError:
            pass

    async def forward(self, method: str, path: str, body: bytes) -> web.Response:
        """Return the new owner's response, or 503 if there is none."""
        try:
            async with asyncio.timeout(REDIRECT_TIMEOUT_S):
                address = await asyncio.shield(self._address)
        except (TimeoutError, asyncio.CancelledError) as error:
            if isinstance(error, asyncio.CancelledError) and not self._address.cancelled():
                raise
            return _closing_response(503, b'{"error": "moved", "reason": "the VM is migrating and not yet online"}')
        if self._session is None:
            self._session = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=FORWARD_TIMEOUT_S))
        try:
            async with self._session.request(method, f"http://{address}{path}", data=body or None) as reply:
                return _closing_response(reply.status, await reply.read())
        except aiohttp.ClientError, TimeoutError:
            reason = b'{"error": "unknown", "reason": "the new host of the VM did not respond"}'
            return _closing_response(503, reason)

    async def close(self) -> None:
        """Close the connections to the new owner."""
        if self._session is not None:
            await self._session.close()


def _closing_response(status: int, body: bytes) -> web.Response:
    response = web.Response(status=status, body=body, content_type="application/json")
    response.force_close()
    return response
