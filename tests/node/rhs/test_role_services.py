"""Role services on exported disks, tested with clients that track acknowledged writes."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from functools import partial
from signal import SIGCONT, SIGSTOP
from urllib.parse import urlsplit

import aiohttp
import pytest
import structlog
from aiohttp import ClientSession, web
from aiohttp.test_utils import TestServer

from model.cluster.resources import SERVICES
from model.cluster.vocabulary import BLOCK_BYTES
from node.array.disk_export import DiskExporter
from node.rhs.hosting import TYPES
from node.rhs.lun import DISK_TIMEOUT_S, DiskGone, LunDevice
from node.rhs.services.ipp import DelimiterTag, Message, Tag, decode, encode, values_of
from node.rhs.services.service import HttpService
from node.rhs.types import CannotRun, ResourceEntryPoints
from orchestrator.clients.probe import Probe
from orchestrator.clients.services import ROLE_CLIENTS, PrintSpoolerClient
from orchestrator.driver.driver import Address, Addresses
from orchestrator.observe.client_check import request_errors
from runtime.process import ports
from tests.node.array.exported_disk import BLOCK, NEW, OLD, Owner, blank, in_thread
from tests.node.array.exported_disk import owner as _owner
from tests.node.array.exported_disk import san as _san
from tests.san.san_process import DEADLINE_S, LUN, TARGET, SanProcess

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]
owner, san = _owner, _san


def health_error(service: ResourceEntryPoints) -> str:
    """Return the reason why LooksAlive fails, or "" if it passes."""
    try:
        return "" if service.looks_alive() else "no reason given"
    except CannotRun as error:
        return str(error)


async def test_terminate_does_not_wait_for_a_frozen_array(owner: Owner, san: SanProcess) -> None:
    await blank(owner)
    service = TYPES["Database"]({"disk": owner.address})
    assert isinstance(service, HttpService)
    await in_thread(service.online)
    async with Probe({}, 0.0) as probe:
        probe.add("Shop", ROLE_CLIENTS["Database"](service.serves))
        assert await probe.until_written("Shop", 1, DEADLINE_S)
        san.signal(SIGSTOP)
        try:
            async with asyncio.timeout(DISK_TIMEOUT_S / 2):
                await asyncio.to_thread(service.terminate)
            assert not service.serves
        finally:
            san.signal(SIGCONT)


async def test_terminate_ends_a_start_whose_disk_is_no_longer_exported() -> None:
    attempted = asyncio.Event()

    def refuse(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.close()
        attempted.set()

    async with await asyncio.start_server(refuse, ports.LOOPBACK, 0) as server, asyncio.timeout(DISK_TIMEOUT_S / 2):
        port = server.sockets[0].getsockname()[1]
        service = TYPES["Database"]({"disk": f"iscsi://{ports.LOOPBACK}:{port}/{TARGET}/0"})
        starting = asyncio.create_task(asyncio.to_thread(service.online))
        await attempted.wait()
        await asyncio.to_thread(service.terminate)
        with pytest.raises(CannotRun):
            await starting


async def test_full_role_disk_fails_the_client_check_until_a_write_succeeds(owner: Owner) -> None:
    await blank(owner)
    service = TYPES["Database"]({"disk": owner.address})
    assert isinstance(service, HttpService)
    await in_thread(service.online)
    host, _, port = service.serves.partition(":")
    addresses = Addresses(services={"Shop": Address(host, int(port))})

    async def after(sql: str) -> tuple[int, dict[str, str]]:
        async with aiohttp.request("POST", f"http://{service.serves}/", json={"sql": sql}) as response:
            return response.status, await request_errors(addresses.services)

    try:
        assert await after("create table t (x)") == (200, {})
        assert await after("insert into t values (zeroblob(700000))") == (507, {}), "only this request is too large"
        results = [await after("insert into t values (zeroblob(100000))") for _ in range(25)]
        assert results[0] == (200, {})
        assert results[-1] == (507, {"Shop": "the disk is full"})
        assert await after("select count(*) from t") == (200, {"Shop": "the disk is full"})
        assert await after("insert into t values (1)") == (200, {})
    finally:
        await in_thread(service.terminate)


async def test_lun_closed_during_login_does_not_write(owner: Owner) -> None:
    """A successor on the same node has the same key, so the array would not fence the write."""
    export_url = urlsplit(owner.address)
    lines: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()
    opened = asyncio.Event()
    opened.set()

    async def pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)
        writer.close()

    async def gate(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        lines.put_nowait(writer)
        await opened.wait()
        answers, far = await asyncio.open_connection(export_url.hostname, export_url.port)
        await asyncio.gather(pump(reader, far), pump(answers, writer))

    async with await asyncio.start_server(gate, ports.LOOPBACK, 0) as server, asyncio.timeout(DEADLINE_S):
        port = server.sockets[0].getsockname()[1]
        lun = LunDevice(f"iscsi://{ports.LOOPBACK}:{port}{export_url.path}")
        await in_thread(lambda: lun.blocks)
        opened.clear()
        (await lines.get()).close()
        before = len(await owner.san.journal())
        writing = asyncio.create_task(asyncio.to_thread(lun.write, 3, BLOCK))
        await lines.get()
        await in_thread(lun.close)
        opened.set()
        with pytest.raises(DiskGone):
            await writing
        assert "WRITE" not in [row.command for row in (await owner.san.journal())[before:]]


@pytest.mark.parametrize("kind", SERVICES)
async def test_acknowledged_writes_survive_failover(owner: Owner, kind: str) -> None:
    """The old owner is not notified that it lost the disk, yet must acknowledge nothing more."""
    await blank(owner)
    successor = DiskExporter(NEW.node, owner.two.initiator, TARGET, structlog.get_logger())
    port = str(ports.free(1)[0])
    services = [TYPES[kind]({"disk": owner.address, "port": port})]
    try:
        first = services[0]
        assert isinstance(first, HttpService)
        await in_thread(first.online)
        assert await in_thread(first.is_alive)
        async with Probe({}, 0.0) as probe:
            probe.add("Shop", ROLE_CLIENTS[kind](first.serves))
            assert await probe.until_written("Shop", 20, DEADLINE_S)
            await owner.take(owner.two, NEW, victim=OLD)
            async with asyncio.timeout(DEADLINE_S):
                while (reason := await in_thread(partial(health_error, first))) == "":
                    pass
            assert reason == "the disk has another owner: a write was refused"
            acknowledged = probe.stats["Shop"].acknowledged
            await in_thread(first.terminate)

            second = TYPES[kind]({"disk": successor.export("Shop", NEW.fencing_token, LUN), "port": port})
            services.append(second)
            await in_thread(second.online)
            assert await probe.until_written("Shop", 20, DEADLINE_S)
            await probe.pause()
            verdict = await probe.verify("Shop")
            assert verdict.problems == ()
            assert verdict.acknowledged >= acknowledged + 20
            await in_thread(second.offline)
    finally:
        for service in services:
            await in_thread(service.terminate)
        successor.end()


async def test_probe_finds_job_printed_between_its_two_queries() -> None:
    job = {"job-id": values_of(Tag.INTEGER, 7), "job-name": values_of(Tag.NAME, "word")}
    printed = False

    async def answer(request: web.Request) -> web.Response:
        nonlocal printed
        wants_printed = decode(await request.read()).text("which-jobs") == "completed"
        groups = [(DelimiterTag.JOB, job)] if wants_printed == printed else []
        printed = True
        return web.Response(body=encode(Message(0x0101, 0, 1, ((DelimiterTag.OPERATION, {}), *groups))))

    app = web.Application()
    app.router.add_post("/", answer)
    async with TestServer(app) as server, ClientSession() as session:
        assert await PrintSpoolerClient(f"{server.host}:{server.port}").values(session, "") == ["word"]


async def fetch(session: ClientSession, verb: str, url: str, data: bytes = b"", **headers: str) -> tuple[int, bytes]:
    """Send a request and return the status and body."""
    async with session.request(verb, url, data=data, headers=headers) as response:
        return response.status, await response.read()


async def test_file_server_moves_copies_and_deletes_recursively(owner: Owner) -> None:
    await blank(owner)
    service = TYPES["File Server"]({"disk": owner.address})
    assert isinstance(service, HttpService)
    try:
        await in_thread(service.online)
        url = f"http://{service.serves}"
        async with ClientSession() as session:
            assert (await fetch(session, "PUT", f"{url}/a/one", b"1"))[0] == 409, "the parent folder does not exist"
            for folder in ("a", "a/b", "other"):
                assert (await fetch(session, "MKCOL", f"{url}/{folder}"))[0] == 201
            for file in ("a/one", "a/b/two", "ab"):
                assert (await fetch(session, "PUT", f"{url}/{file}", file.encode()))[0] == 201
            assert (await fetch(session, "MOVE", f"{url}/a", Destination=f"{url}/other/c"))[0] in (201, 204)
            assert await fetch(session, "GET", f"{url}/other/c/b/two") == (200, b"a/b/two")
            assert (await fetch(session, "GET", f"{url}/a/one"))[0] == 404
            assert await fetch(session, "GET", f"{url}/ab") == (200, b"ab"), "/ab only shares a prefix with /a"
            assert (await fetch(session, "COPY", f"{url}/other/c", Destination=f"{url}/d"))[0] in (201, 204)
            assert (await fetch(session, "DELETE", f"{url}/other"))[0] == 204
            assert await fetch(session, "GET", f"{url}/d/b/two") == (200, b"a/b/two")
            assert (await fetch(session, "GET", f"{url}/other/c/one"))[0] == 404

            reader, writer = await asyncio.open_connection(*service.serves.split(":"))
            writer.write(b"PUT /ab HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nthe first of it")
            writer.write_eof()
            assert b" 400 " in await reader.readline()
            writer.close()
            assert await fetch(session, "GET", f"{url}/ab") == (200, b"ab"), (
                "a partial upload must not replace the file"
            )
    finally:
        await in_thread(service.terminate)


@contextlib.asynccontextmanager
async def serving(owner: Owner, kind: str) -> AsyncIterator[ClientSession]:
    """Yield a session with a new service."""
    await blank(owner)
    service = TYPES[kind]({"disk": owner.address})
    assert isinstance(service, HttpService)
    try:
        await in_thread(service.online)
        async with ClientSession(f"http://{service.serves}") as session:
            yield session
    finally:
        await in_thread(service.terminate)


async def chunks(*parts: bytes) -> AsyncIterator[bytes]:
    for part in parts:
        yield part


@pytest.mark.parametrize("kind", ["File Server", "Web Server"])
async def test_chunked_upload_is_stored_only_if_it_is_complete(owner: Owner, kind: str) -> None:
    async with serving(owner, kind) as session:
        async with session.put("/page", data=chunks(b"one ", b"two")) as response:
            assert response.status == 201
        reader, writer = await asyncio.open_connection(response.url.host, response.url.port)
        writer.write(b"PUT /page HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nnew\r\n")
        writer.write_eof()
        assert b" 400 " in await reader.readline()
        writer.close()
        assert await fetch(session, "GET", "/page") == (200, b"one two")


async def test_database_reads_a_chunked_statement(owner: Owner) -> None:
    async with (
        serving(owner, "Database") as session,
        session.post("/", data=chunks(b'{"sql": ', b'"select 7"}')) as got,
    ):
        assert (await got.json())["rows"] == [[7]]


@pytest.mark.parametrize("kind", ["File Server", "Web Server"])
async def test_file_is_kept_if_a_condition_fails_or_the_upload_is_partial(owner: Owner, kind: str) -> None:
    refused = [
        ("PUT", {"Content-Range": "bytes 8-9/10"}, 400),
        ("PUT", {"Content-Encoding": "gzip"}, 501),
        ("PUT", {"If-None-Match": "*"}, 412),
        ("PUT", {"If-Match": '"other"'}, 412),
        ("PUT", {"If-Unmodified-Since": "Sat, 01 Jan 2000 00:00:00 GMT"}, 412),
        ("DELETE", {"If-Match": '"other"'}, 412),
    ]
    async with serving(owner, kind) as session:
        await fetch(session, "PUT", "/größe", b"0123456789")
        assert (await fetch(session, "DELETE", "/"))[0] == 403
        for method, headers, status in refused:
            assert (await fetch(session, method, "/größe", b"xx" * (method == "PUT"), **headers))[0] == status, headers
        async with session.get("/größe") as response:
            assert await response.read() == b"0123456789"
        assert (await fetch(session, "PUT", "/größe", b"new", **{"If-Match": response.headers["ETag"]}))[0] == 204
        assert (await fetch(session, "DELETE", "/größe"))[0] == 204


async def test_request_that_does_not_fit_on_the_disk_changes_nothing(owner: Owner) -> None:
    content = bytes(1 << 18)
    async with serving(owner, "File Server") as session:
        await fetch(session, "PUT", "/kept", b"kept")
        number = 0
        while (status := (await fetch(session, "PUT", f"/{number}", content))[0]) == 201 and number < 1000:
            number += 1
        assert status == 507
        assert (await fetch(session, "GET", f"/{number}"))[0] == 404
        assert (await fetch(session, "COPY", "/0", Destination="/kept"))[0] == 507
        assert await fetch(session, "GET", "/kept") == (200, b"kept")
        assert (await fetch(session, "DELETE", "/0"))[0] == 204
        assert (await fetch(session, "PUT", "/after", b"fits"))[0] == 201


async def test_folder_that_is_larger_than_the_log_can_be_copied(owner: Owner) -> None:
    content = bytes(1 << 18)
    async with serving(owner, "File Server") as session:
        lun = LunDevice(owner.address)
        files = (
            await in_thread(lambda: lun.blocks) * BLOCK_BYTES * 3 // 10 // len(content)
        )  # the log has a quarter of the LUN
        await in_thread(lun.close)
        await fetch(session, "MKCOL", "/folder")
        for number in range(files):
            assert (await fetch(session, "PUT", f"/folder/{number}", content))[0] == 201
        assert (await fetch(session, "COPY", "/folder", Destination="/copy"))[0] == 201
        assert await fetch(session, "GET", f"/copy/{files - 1}") == (200, content)
        await fetch(session, "PUT", "/copy/0", b"kept")
        status, reason = await fetch(session, "COPY", "/folder", Destination="/copy")
        assert (status, b"quarter" in reason) == (507, True), "a copy that replaces files is one transaction"
        assert await fetch(session, "GET", "/copy/0") == (200, b"kept")


async def test_database_request_is_exactly_one_transaction(owner: Owner) -> None:
    await blank(owner)
    service = TYPES["Database"]({"disk": owner.address})
    assert isinstance(service, HttpService)
    try:
        await in_thread(service.online)
        url = f"http://{service.serves}/"

        async with ClientSession() as session:

            async def sql(text: str) -> int:
                return (await fetch(session, "POST", url, json.dumps({"sql": text}).encode()))[0]

            assert await sql("create table t (n integer primary key)") == 200
            for beyond in ("begin", "commit", "pragma synchronous=off", "attach 'x' as y", "savepoint s", "nonsense"):
                assert await sql(beyond) == 400
            assert await sql("insert into t values (1); insert into t values (1)") == 400
            for wrong in (
                {"sql": "select ?"}, {"sql": "select 1", "values": [1]}, {"sql": "select ?", "values": [1 << 70]},
                {"sql": "select zeroblob(2000000000)"},
            ):  # fmt: skip
                assert (await fetch(session, "POST", url, json.dumps(wrong).encode()))[0] == 400
            assert await fetch(session, "POST", url, b'{"sql": "select count(*) from t"}') == (
                200, b'{"rows": [[0]], "changes": 0}\n',
            )  # fmt: skip
    finally:
        await in_thread(service.terminate)


@pytest.mark.parametrize("kind", SERVICES)
async def test_service_refuses_a_foreign_origin(owner: Owner, kind: str) -> None:
    """A page of another site must not write to a role through the user's browser."""
    await blank(owner)
    service = TYPES[kind]({"disk": owner.address})
    assert isinstance(service, HttpService)
    await in_thread(service.online)
    try:
        async with aiohttp.request("POST", f"http://{service.serves}/", headers={"Origin": "null"}) as response:
            assert response.status == 403
    finally:
        await in_thread(service.offline)


@pytest.mark.parametrize("kind", SERVICES)
async def test_service_takes_no_write_from_the_client_of_an_earlier_role(owner: Owner, kind: str) -> None:
    await blank(owner)
    service = TYPES[kind]({"disk": owner.address, "group_key": "Files/9"})
    assert isinstance(service, HttpService)
    await in_thread(service.online)
    try:
        async with Probe({}, 0.01) as probe:
            for key in ("Files/1", "Files/9"):
                client = ROLE_CLIENTS[kind](service.serves)
                client.group_key = key
                probe.add(key, client)
            assert await probe.until_written("Files/9", 1, DEADLINE_S)
            earlier = probe.stats["Files/1"]
            assert await probe.until(lambda: earlier.failures > 0, DEADLINE_S)
            assert earlier.successes == 0
    finally:
        await in_thread(service.offline)


@pytest.mark.parametrize("kind", SERVICES)
async def test_read_back_and_client_check_notice_an_erased_lun(owner: Owner, kind: str) -> None:
    await blank(owner)
    service = TYPES[kind]({"disk": owner.address})
    assert isinstance(service, HttpService)
    await in_thread(service.online)
    host, _, port = service.serves.partition(":")
    try:
        async with Probe({}, 0.0) as probe:
            probe.add("Shop", ROLE_CLIENTS[kind](service.serves))
            assert await probe.until_written("Shop", 1, DEADLINE_S)
            await probe.pause()
            assert not (await probe.verify("Shop")).damage
            await blank(owner)
            assert (await probe.verify("Shop")).damage
        assert list(await request_errors({"Shop": Address(host, int(port))})) == ["Shop"]
    finally:
        await in_thread(service.terminate)


@pytest.mark.parametrize(("free_rows", "has_room"), [(0, False), (16, True)])
async def test_client_does_not_fill_a_database_that_is_nearly_full(
    owner: Owner, free_rows: int, has_room: bool
) -> None:
    await blank(owner)
    service = TYPES["Database"]({"disk": owner.address})
    assert isinstance(service, HttpService)
    await in_thread(service.online)

    async def succeeds(sql: str) -> bool:
        async with aiohttp.request("POST", f"http://{service.serves}/", json={"sql": sql}) as response:
            return response.ok

    try:
        assert await succeeds("create table ballast (data blob)")
        for size in (65_536, 8_192, 2_048):
            async with asyncio.timeout(DEADLINE_S):
                while await succeeds(f"insert into ballast values (zeroblob({size}))"):
                    pass
        assert await succeeds(f"delete from ballast where rowid <= {free_rows}")
        assert await succeeds("update ballast set data = data where rowid = 17")  # a write clears the mark "full"
        async with Probe({}, 0.0) as probe:
            probe.add("Shop", ROLE_CLIENTS["Database"](service.serves))
            stats = probe.stats["Shop"]
            assert await probe.until(lambda: stats.successes + stats.failures > 300, DEADLINE_S)
            await probe.pause()
            read_back = await probe.verify("Shop")
        assert (stats.failures, read_back.error, stats.acknowledged > 0) == (0, "", has_room)
    finally:
        await in_thread(service.offline)
