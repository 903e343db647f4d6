"""The protocols of the built-in VM and of the roles' services, as a client that writes unique values speaks them."""

import struct
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Mapping
from http import HTTPStatus
from typing import Any, Final
from xml.etree import ElementTree

import aiohttp
from aiohttp import ClientResponse, ClientSession

from model.cluster.resources import FREE_SPACE_QUERY, HEALTH_PATH
from runs.verdict.records import ClientKind, StoredValue

DESCRIPTION: Final = "?check=no"
"""The request for a built-in VM's description that also works while its disk is full or slow."""
PAGE: Final = 128
MAX_ROLE_VALUES: Final = 10_000
"""A role's values are read back in one reply, which must stay small."""
BYTES_PER_ROLE_VALUE: Final = 8_192
"""A generous estimate of the space that a role's service needs for one value."""
TABLE: Final = "hvcluster_probe"
"""The client's table in a Database role, beside those of the user."""
_REFUSED_UNWRITTEN: Final = ("size", "busy", "full", "booting", "application", "misdirected")
_IPP: Final = {"Content-Type": "application/ipp"}
_PRINT_JOB, _GET_JOBS = 0x0002, 0x000A
_INTEGER, _NAME, _KEYWORD, _URI, _CHARSET, _LANGUAGE = 0x21, 0x42, 0x44, 0x45, 0x47, 0x48


class RequestRefused(Exception):
    """A service did not do what was asked. `code` is the built-in VM's name for the reason, if there is one."""

    def __init__(self, text: str, code: str = "") -> None:
        super().__init__(text)
        self.code = code

    @property
    def is_definite(self) -> bool:
        """Whether a write is known not to be stored."""
        return self.code in _REFUSED_UNWRITTEN


NO_REPLY: Final = (
    RequestRefused,
    aiohttp.ClientError,
    OSError,
    ValueError,
    KeyError,
    TypeError,
    ElementTree.ParseError,
)
"""What a client's methods raise. OSError includes TimeoutError."""


def error_text(error: Exception) -> str:
    """Describe a failed request in a few words."""
    if isinstance(error, RequestRefused):
        return str(error)
    if isinstance(error, aiohttp.ClientResponseError):
        return f"HTTP {error.status}"
    return "no reply" if isinstance(error, aiohttp.ClientError | OSError) else "unexpected reply"


async def _json_of(response: ClientResponse) -> Any:
    body = await response.json()
    if response.status != HTTPStatus.OK or "error" in body:  # an infected VM refuses with status 200
        raise RequestRefused(f"HTTP {response.status}: {body['reason']}", body.get("error", ""))
    return body


class ServiceClient:
    """A client that only checks its service.

    Attributes:
        address: HOST:PORT. It may change while the client runs, and another group may take it before that is noticed.
        group_key: The `Role.key` of the only group that may serve the client, or "" for any.
        disk: What identifies the group's disk in a history, or "".
    """

    MIN_INTERVAL_S = 0.0
    kind = ClientKind.READER

    def __init__(self, address: str | None) -> None:
        self.address = address
        self.group_key = ""
        self.disk = ""

    @property
    def url(self) -> str:
        """The service's root, with a trailing slash."""
        if self.address is None:
            raise RequestRefused("it has no port on the switch")
        return f"http://{self.address}/"

    async def get_json(self, session: ClientSession, path: str) -> Any:
        async with session.get(self.url + path) as response:
            return await _json_of(response)

    async def check(self, session: ClientSession) -> int:
        """Send a request that changes nothing. Return the length of the VM's journal if the reply has it, or 0."""
        if await self.get_json(session, HEALTH_PATH.removeprefix("/")):
            raise RequestRefused("unexpected reply")
        return 0


class JournalReader(ServiceClient):
    """Asks a built-in VM for the length of its journal."""

    async def check(self, session: ClientSession) -> int:
        return int((await self.get_json(session, DESCRIPTION))["sequence"])


class WritingClient(ServiceClient, ABC):
    """A client that stores values. Each value is a prefix, a hyphen and a number."""

    kind = ClientKind.WRITER

    @abstractmethod
    async def room(self, session: ClientSession) -> int:
        """Return how many more values the service can store."""

    @abstractmethod
    async def write(self, session: ClientSession, value: str) -> int:
        """Store a value. Return its position in the VM's journal, or 0 for a role."""

    @abstractmethod
    def read(self, session: ClientSession, prefix: str) -> AsyncIterator[tuple[StoredValue, ...]]:
        """Yield, in parts, the stored values that have this prefix."""


class JournalClient(WritingClient):
    """Appends each value to a built-in VM's journal. A read-back begins `earlier_records` before the first one.

    `max_values` is the room on the VM's volume, if the disk takes more of that as it is written.
    """

    def __init__(self, address: str | None, earlier_records: int = 0, max_values: int | None = None) -> None:
        super().__init__(address)
        self._max_values = max_values
        self._earlier_records = earlier_records
        self._oldest: int | None = None

    async def room(self, session: ClientSession) -> int:
        description = await self.get_json(session, DESCRIPTION)
        room = int(description["most"]) - int(description["sequence"])
        return room if self._max_values is None else min(room, self._max_values)

    async def write(self, session: ClientSession, value: str) -> int:
        async with session.post(f"{self.url}append", data=value) as response:
            sequence = int((await _json_of(response))["sequence"])
        self._oldest = min(sequence, self._oldest or sequence)
        return sequence

    def first_to_read(self, end: int = 1) -> int:
        """Return the sequence number at which a read-back begins. Without a write of its own, that is near `end`."""
        return max(1, (self._oldest or end) - self._earlier_records)

    async def read(self, session: ClientSession, prefix: str) -> AsyncIterator[tuple[StoredValue, ...]]:
        end = int((await self.get_json(session, DESCRIPTION))["sequence"])
        for at in range(self.first_to_read(end), end + 1, PAGE):
            records = await self.get_json(session, f"records?from={at}&limit={PAGE}")
            yield tuple(_stored_record(record, prefix) for record in records)


def _stored_record(record: Mapping[str, Any], prefix: str) -> StoredValue:
    payload = str(record["payload"])
    return StoredValue(
        payload if payload.startswith(prefix) else "",
        sequence=int(record["sequence"]),
        fencing_token=int(record["fencing_token"]),
        previous=str(record["previous"]),
        checksum=str(record["checksum"]),
        after_restore=bool(record["after_restore"]),
    )


class RoleClient(WritingClient):
    """A client of a role's service."""

    async def room(self, session: ClientSession) -> int:
        space = await self.get_json(session, f"{HEALTH_PATH.removeprefix('/')}?{FREE_SPACE_QUERY}")
        return min(MAX_ROLE_VALUES, int(space["free_bytes"]) // BYTES_PER_ROLE_VALUE)

    async def read(self, session: ClientSession, prefix: str) -> AsyncIterator[tuple[StoredValue, ...]]:
        async with session.post(self.url + HEALTH_PATH.removeprefix("/")) as response:  # makes it read from its LUN
            await _json_of(response)
        try:
            values = await self.values(session, prefix)
        except aiohttp.ClientResponseError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            values = []  # their folder is lost with them
        yield tuple(StoredValue(value) for value in values if value.startswith(prefix))

    @abstractmethod
    async def values(self, session: ClientSession, prefix: str) -> list[str]:
        """Return at least the stored values that have this prefix."""


class DatabaseClient(RoleClient):
    """Stores each value as a row."""

    async def _execute(self, session: ClientSession, sql: str, *values: str) -> Any:
        """Run a statement, and return its rows."""
        async with session.post(self.url, json={"sql": sql, "values": values}, raise_for_status=True) as response:
            return (await response.json())["rows"]

    async def write(self, session: ClientSession, value: str) -> int:
        await self._execute(session, f"create table if not exists {TABLE} (word text)")
        await self._execute(session, f"insert into {TABLE} values (?)", value)
        return 0

    async def values(self, session: ClientSession, prefix: str) -> list[str]:
        if not await self._execute(session, "select name from sqlite_master where name = ?", TABLE):
            return []
        rows = await self._execute(session, f"select word from {TABLE} where word like ?", f"{prefix}%")
        return [str(row[0]) for row in rows]


class FileServerClient(RoleClient):
    """Stores each value as a file, in a folder that is named after its prefix."""

    async def write(self, session: ClientSession, value: str) -> int:
        folder = self.url + _prefix_of(value)
        async with session.put(f"{folder}/{value}", data=value.encode()) as response:
            if response.status != HTTPStatus.CONFLICT:
                response.raise_for_status()
                return 0
        async with session.request("MKCOL", folder, raise_for_status=True):
            return await self.write(session, value)

    async def values(self, session: ClientSession, prefix: str) -> list[str]:
        """Return the names of the files whose content equals their name."""
        folder = f"{self.url}{prefix}/"
        async with session.request("PROPFIND", folder, headers={"Depth": "1"}, raise_for_status=True) as response:
            tree = ElementTree.fromstring(await response.text())
        names = [(href.text or "").rstrip("/").rpartition("/")[2] for href in tree.iter("{DAV:}href")]
        return [name for name in names if name != prefix and await _content(session, folder + name) == name]


class WebServerClient(RoleClient):
    """Stores each value as a page. The server lists no folders, so the client remembers what it has sent."""

    def __init__(self, address: str | None) -> None:
        super().__init__(address)
        self._published: list[str] = []

    async def write(self, session: ClientSession, value: str) -> int:
        async with session.put(f"{self.url}{value}.txt", data=value.encode(), raise_for_status=True):
            self._published.append(value)
        return 0

    async def values(self, session: ClientSession, prefix: str) -> list[str]:
        found = []
        for value in tuple(self._published):
            async with session.get(f"{self.url}{value}.txt") as response:
                if response.status != HTTPStatus.NOT_FOUND:
                    response.raise_for_status()
                    found.append(await response.text())
        return found


class PrintSpoolerClient(RoleClient):
    """Stores each value as a print job."""

    async def write(self, session: ClientSession, value: str) -> int:
        """Submit a job with the IPP Print-Job operation."""
        data = _ipp(_PRINT_JOB, self.url, {"job-name": (_NAME, value.encode())}) + value.encode()
        async with session.post(self.url, data=data, headers=_IPP, raise_for_status=True) as response:
            status = (await response.read())[2:4]
        if status != b"\0\0":
            raise RequestRefused(f"IPP status 0x{status.hex()}")
        return 0

    async def values(self, session: ClientSession, prefix: str) -> list[str]:
        """Return the names of all jobs, completed or not.

        Pending jobs are listed first, so a job that completes between the two requests is not missed.
        """
        jobs: dict[int, str] = {}
        for which in (b"not-completed", b"completed"):
            data = _ipp(_GET_JOBS, self.url, {"which-jobs": (_KEYWORD, which)})
            async with session.post(self.url, data=data, headers=_IPP, raise_for_status=True) as response:
                jobs |= _jobs(await response.read())
        return list(jobs.values())


def _prefix_of(value: str) -> str:
    return value.rpartition("-")[0]


async def _content(session: ClientSession, url: str) -> str:
    async with session.get(url) as response:
        response.raise_for_status()
        return await response.text()


def _ipp(operation: int, url: str, more: Mapping[str, tuple[int, bytes]]) -> bytes:
    """Encode an IPP request (RFC 8010 3.1)."""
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
    """Return job-id -> job-name for each job in an IPP response. Raises ValueError."""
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
            if name == b"job-id":  # precedes job-name
                number = int.from_bytes(value, "big")
            elif name == b"job-name":
                jobs[number] = value.decode()
            at += 2 + size
    except IndexError, struct.error:
        raise ValueError("the printer's response is truncated") from None
    return jobs


ROLE_CLIENTS: Final[Mapping[str, type[RoleClient]]] = {
    "Database": DatabaseClient,
    "File Server": FileServerClient,
    "Print Spooler": PrintSpoolerClient,
    "Web Server": WebServerClient,
}
"""The client class for each resource type."""
