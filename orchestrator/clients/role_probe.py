"""Clients of the services of roles: each writes words, and what was acknowledged must be there for ever.

There is one client for each type of service. It speaks the service's own protocol and believes nothing but its answers.
A word without an answer may be there or not; nothing else may be there. `RoleProbe` writes to one address that never
changes, and remembers what was acknowledged, and when.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
import struct
import time
from collections.abc import Mapping
from typing import Final, Protocol
from xml.etree import ElementTree

import aiohttp
from aiohttp import ClientSession

from .journal_check import Verdict
from .probe import INTERVAL_S, REQUEST_S, ClientStats

FOLDER: Final = "probe"
_IPP: Final = {"Content-Type": "application/ipp"}
_PRINT_JOB, _GET_JOBS = 0x0002, 0x000A
_INTEGER, _NAME, _KEYWORD, _URI, _CHARSET, _LANGUAGE = 0x21, 0x42, 0x44, 0x45, 0x47, 0x48


class Client(Protocol):
    """A client of one service at `url`, which ends with a slash. What is written is a word."""

    async def write(self, session: ClientSession, url: str, word: str) -> bool:
        """Whether the service says that it has it. Raises aiohttp.ClientError, TimeoutError, OSError."""

    async def read(self, session: ClientSession, url: str) -> list[str]:
        """All words that are there. Raises as `write`, and ValueError for an answer that makes no sense."""


class OfDatabase:
    """A row for each word."""

    async def write(self, session: ClientSession, url: str, word: str) -> bool:
        """Insert a row; the first write makes the table."""
        for sql in ("create table if not exists probe (word text)", "insert into probe values (?)"):
            values = [word] if "?" in sql else []
            async with session.post(url, json={"sql": sql, "values": values}) as response:
                if response.status != 200:
                    return False
        return True

    async def read(self, session: ClientSession, url: str) -> list[str]:
        """All words, in the order in which they were written."""
        async with session.post(url, json={"sql": "select word from probe order by rowid"}) as response:
            response.raise_for_status()
            return [str(row[0]) for row in (await response.json())["rows"]]


class OfFileServer:
    """A file for each word, on the share."""

    async def write(self, session: ClientSession, url: str, word: str) -> bool:
        """Put a file on the share; the first write makes the folder."""
        async with session.put(f"{url}{FOLDER}/{word}", data=word.encode()) as response:
            if response.status != 409:
                return response.status in (201, 204)
        async with session.request("MKCOL", f"{url}{FOLDER}") as response:
            return response.status in (201, 405) and await self.write(session, url, word)

    async def read(self, session: ClientSession, url: str) -> list[str]:
        """The names of files whose content is their name."""
        async with session.request("PROPFIND", f"{url}{FOLDER}/", headers={"Depth": "1"}) as response:
            response.raise_for_status()
            tree = ElementTree.fromstring(await response.text())
        names = [(each.text or "").rstrip("/").rpartition("/")[2] for each in tree.iter("{DAV:}href")]
        return [name for name in names if name != FOLDER and await _content(session, f"{url}{FOLDER}/{name}") == name]


class OfWebServer:
    """A page that holds all words that were published: each write replaces it."""

    def __init__(self) -> None:
        self._words: list[str] = []

    async def write(self, session: ClientSession, url: str, word: str) -> bool:
        """Publish a page with this word and all that were acknowledged before."""
        words = [*self._words, word]
        async with session.put(f"{url}{FOLDER}.txt", data="\n".join(words).encode()) as response:
            if response.status not in (201, 204):
                return False
        self._words = words
        return True

    async def read(self, session: ClientSession, url: str) -> list[str]:
        """The words on the page."""
        return (await _content(session, f"{url}{FOLDER}.txt")).split("\n")


class OfPrintSpooler:
    """A job for each word."""

    async def write(self, session: ClientSession, url: str, word: str) -> bool:
        """Print-Job."""
        data = _ipp(_PRINT_JOB, url, {"job-name": (_NAME, word.encode())}) + word.encode()
        async with session.post(url, data=data, headers=_IPP) as response:
            told = await response.read()
            return response.status == 200 and told[2:4] == b"\0\0"

    async def read(self, session: ClientSession, url: str) -> list[str]:
        """The names of all jobs, done or not.

        Those that wait are asked for first: one that is printed in between is in both answers, not in none.
        """
        jobs: dict[int, str] = {}
        for which in (b"not-completed", b"completed"):
            async with session.post(
                url, data=_ipp(_GET_JOBS, url, {"which-jobs": (_KEYWORD, which)}), headers=_IPP
            ) as response:
                response.raise_for_status()
                jobs |= _jobs(await response.read())
        return list(jobs.values())


async def _content(session: ClientSession, url: str) -> str:
    async with session.get(url) as response:
        response.raise_for_status()
        return await response.text()


def _ipp(operation: int, url: str, more: Mapping[str, tuple[int, bytes]]) -> bytes:
    """A request (RFC 8010 3.1)."""
    attributes = {
        "attributes-charset": (_CHARSET, b"utf-8"),
        "attributes-natural-language": (_LANGUAGE, b"en"),
        "printer-uri": (_URI, url.replace("http", "ipp", 1).encode()),
        **more,
    }
    parts = [struct.pack(">HHIB", 0x0101, operation, 1, 0x01)]
    for name, (tag, value) in attributes.items():
        parts.append(struct.pack(">BH", tag, len(name)) + name.encode() + struct.pack(">H", len(value)) + value)
    return b"".join((*parts, b"\x03"))


def _jobs(data: bytes) -> dict[int, str]:
    """job-id and job-name of each job in a response. Raises ValueError."""
    jobs: dict[int, str] = {}
    number, at = 0, 8
    try:
        while data[at] != 0x03:
            if data[at] < 0x10:
                at += 1
                continue
            (size,) = struct.unpack_from(">H", data, at + 1)
            name, at = data[at + 3 : at + 3 + size], at + 3 + size
            (size,) = struct.unpack_from(">H", data, at)
            value = data[at + 2 : at + 2 + size]
            if name == b"job-id":  # it comes before the name
                number = int.from_bytes(value, "big")
            elif name == b"job-name":
                jobs[number] = value.decode()
            at += 2 + size
    except (IndexError, struct.error):
        raise ValueError("the printer's answer is cut short") from None
    return jobs


CLIENTS: Final[Mapping[str, type[Client]]] = {
    "Database": OfDatabase,
    "File Server": OfFileServer,
    "Print Spooler": OfPrintSpooler,
    "Web Server": OfWebServer,
}
"""By resource type."""


NO_ANSWER = (aiohttp.ClientError, TimeoutError, OSError, ValueError, KeyError)


class RoleProbe:
    """Writes one word after the other while it is entered. `seen` tells the downtime."""

    def __init__(self, name: str, kind: str, address: str, interval_s: float = INTERVAL_S) -> None:
        """`kind`: a key of CLIENTS; `address`: HOST:PORT."""
        self._client = CLIENTS[kind]()
        self._url = f"http://{address}/"
        self._interval_s = interval_s
        self._run = secrets.token_hex(4)
        self._changed = asyncio.Condition()
        self._task: asyncio.Task[None] | None = None
        self._asked: set[str] = set()
        self.stats = ClientStats(name)

    async def __aenter__(self) -> RoleProbe:
        self._session = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=REQUEST_S))
        self.stats.started(time.monotonic())
        self._task = asyncio.create_task(self._write(), name=f"client of {self.stats.vm}")
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.pause()
        await self._session.close()

    async def pause(self) -> None:
        """Write no more; what was seen stays."""
        if self._task is not None and not self._task.done():
            self.stats.stopped(time.monotonic())
            self._task.cancel()
            await asyncio.wait((self._task,))

    async def until_acknowledged(self, count: int, deadline_s: float) -> bool:
        """Wait until so many words more are acknowledged; False if the deadline passes."""
        wanted = self.stats.successes + count
        try:
            async with asyncio.timeout(deadline_s), self._changed:
                await self._changed.wait_for(lambda: self.stats.successes >= wanted)
        except TimeoutError:
            return False
        return True

    async def verify(self) -> Verdict:
        """Read everything back and compare it with what was acknowledged."""
        promised = self.stats.acknowledged
        try:
            found = await self._client.read(self._session, self._url)
        except NO_ANSWER as error:
            return Verdict(self.stats.vm, 0, len(promised), (), (f"it cannot be read: {error!r}",), complete=False)
        lost = frozenset(promised.keys() - found)
        problems = [f"acknowledged word {word} is lost" for word in promised if word in lost]
        ours = [word for word in found if word.startswith(self._run)]
        if len(ours) != len(set(ours)):
            problems.append("a word is there twice")
        problems += [f"{word} is there, and nobody wrote it" for word in ours if word not in self._asked]
        return Verdict(self.stats.vm, len(found), len(promised), (), tuple(problems), lost)

    async def _write(self) -> None:
        loop = asyncio.get_running_loop()
        for number in itertools.count(1):
            due = loop.time() + self._interval_s
            word = f"{self._run}-{number}"
            self._asked.add(word)
            try:
                done = await self._client.write(self._session, self._url, word)
            except NO_ANSWER:
                done = False
            if done:
                self.stats.acknowledged[word] = number
                self.stats.success(time.monotonic())
                async with self._changed:
                    self._changed.notify_all()
            else:
                self.stats.failure()
            await asyncio.sleep(max(0.0, due - loop.time()))
