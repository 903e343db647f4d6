"""An ordinary PostgreSQL client that commits one row after another, and remembers which commits were acknowledged."""

import asyncio
import contextlib
import itertools
import time
from collections.abc import AsyncIterator
from typing import Any, Final

import psycopg
from psycopg import sql

from model.errors import Exit, Failure
from orchestrator.driver.driver import Address

CONNECT_S: Final = 3
"""The time for one attempt of the writer to connect. A VM's port accepts connections even while its guest boots."""
RETRY_S: Final = 0.1
BOOT_S: Final = 600.0
"""How long a commit may take. Without KVM and on a busy machine, a boot with crash recovery takes minutes."""


async def connect(address: Address, timeout_s: int = int(BOOT_S)) -> psycopg.AsyncConnection[Any]:
    """Open a connection in which each statement commits. Raises psycopg.OperationalError."""
    return await psycopg.AsyncConnection.connect(
        host=address.host, port=address.port, user="postgres", connect_timeout=timeout_s, autocommit=True
    )


class Writer:
    """Commits numbered rows while `writing` is active, and reconnects after errors.

    Attributes:
        acknowledged: The `time.monotonic` at which the commit of each row was acknowledged, in order.
        connections: How many connections the client has opened.
    """

    def __init__(self, address: Address, first_row: int = 1) -> None:
        self.address = address
        self.acknowledged: dict[int, float] = {}
        self.connections = 0
        self._rows = itertools.count(first_row)
        self._problem = ""
        self._progress = asyncio.Event()

    @contextlib.asynccontextmanager
    async def writing(self) -> AsyncIterator[None]:
        """Commit rows for the duration of the block. The server must be reachable at its end."""
        stop = asyncio.Event()
        task = asyncio.create_task(self._write(stop), name="PostgreSQL client")
        try:
            yield
            stop.set()
            await asyncio.wait([task], timeout=BOOT_S)
            if task.done():
                task.result()
        finally:
            stop.set()
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def _write(self, stop: asyncio.Event) -> None:
        while not stop.is_set():
            try:
                async with await connect(self.address, CONNECT_S) as connection:
                    self.connections += 1
                    await connection.execute("CREATE TABLE IF NOT EXISTS commits (number bigint PRIMARY KEY)")
                    while not stop.is_set():
                        row = next(self._rows)
                        await connection.execute("INSERT INTO commits VALUES (%s)", (row,))
                        self.acknowledged[row] = time.monotonic()
                        self._progress.set()
            except psycopg.Error as error:
                self._problem = str(error).partition("\n")[0]
                await asyncio.sleep(RETRY_S)

    async def commits(self, count: int) -> None:
        """Wait for `count` more acknowledgements. Raises Failure TIMEOUT if one takes longer than BOOT_S."""
        wanted = len(self.acknowledged) + count
        while len(self.acknowledged) < wanted:
            self._progress.clear()
            try:
                await asyncio.wait_for(self._progress.wait(), BOOT_S)
            except TimeoutError:
                text = f"PostgreSQL has acknowledged no commit for {BOOT_S:g} s ({self._problem or 'no error'})"
                raise Failure(Exit.TIMEOUT, text, "see the VM's console with `hvc connect VM --log`") from None

    def longest_gap_s(self, since: float) -> float:
        """Return the longest time between two acknowledgements, of which the second came after `since`."""
        return max(end - start for start, end in itertools.pairwise(self.acknowledged.values()) if end > since)

    async def lost(self) -> list[int]:
        """Return the acknowledged rows that the database does not have. Raises psycopg.Error."""
        expected = set(self.acknowledged)
        async with await connect(self.address) as connection:
            found = await connection.execute("SELECT number FROM commits")
            return sorted(expected - {number for (number,) in await found.fetchall()})


async def run_in_guest(address: Address, command: str) -> str:
    """Run a shell command as the server's user, and return its output. Raises psycopg.Error if it fails."""
    async with await connect(address) as connection:
        await connection.execute("CREATE TEMPORARY TABLE output (line text)")
        await connection.execute(sql.SQL("COPY output FROM PROGRAM {}").format(f"{command} 2>&1"))
        return "\n".join(line for (line,) in await (await connection.execute("SELECT line FROM output")).fetchall())
