"""The HTTP service of VMs, with real client sockets and the array's core as storage."""

import asyncio
import inspect
import time
from collections.abc import Callable, Coroutine

import aiohttp
import pytest

from model.cluster.vocabulary import OWN_LUN_OVERHEAD, FencingToken, LunId, NodeId, PathName
from model.storage.journal import JOURNAL_LBA, client_capacity
from model.storage.scsi import UNKNOWN, Command, Result
from node.core.disk.interface import PathAllowed
from node.vm.host import VmHost
from node.vm.interface import VmEnvironment
from runtime.process import loop
from tests.node.vm.served_vm import FIRST, LUN, LUN_BLOCKS, WAIT_S, A, B, San, get, lab, start_of


def on_both_loops(test: Callable[..., Coroutine[None, None, None]]) -> Callable[..., None]:
    """Run a coroutine test on both asyncio and uvloop."""

    def run(loop_name: loop.Loop, **arguments: object) -> None:
        loop.run(test(**arguments), loop_name)

    own = list(inspect.signature(test).parameters.values())
    added = inspect.Parameter("loop_name", inspect.Parameter.KEYWORD_ONLY)
    run.__signature__ = inspect.Signature([*own, added])  # type: ignore[attr-defined]  # read by pytest
    run.__name__, run.__doc__ = test.__name__, test.__doc__
    return pytest.mark.parametrize("loop_name", ["asyncio", "uvloop"])(run)


async def post(url: str, body: bytes) -> tuple[int, dict[str, object]]:
    """Return the status and JSON body of a POST."""
    async with aiohttp.ClientSession() as client, client.post(url, data=body) as reply:
        return reply.status, await reply.json()


async def raw(address: str, request: bytes) -> bytes:
    """Send raw bytes and return everything received; empty if the connection is dropped."""
    host, port = address.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(request)
    try:
        return await asyncio.wait_for(reader.read(), WAIT_S)
    except ConnectionError:
        return b""
    finally:
        writer.close()


@on_both_loops
async def test_vm_serves_appended_records_and_its_status() -> None:
    async with lab(San()) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()
        assert await post(f"{base}/append", "grüße".encode()) == (200, {"sequence": 2, "fencing_token": 1})
        assert await post(f"{base}/append", b"\xff\x00") == (200, {"sequence": 3, "fencing_token": 1})
        status, about = await get(f"{base}/")
        assert (status, about) == (
            200,
            {
                "vm": "D1",
                "node": 1,
                "node_name": "HyperV-1",
                "fencing_token": 1,
                "sequence": 3,
                "boots": 1,
                "most": client_capacity(LUN_BLOCKS - OWN_LUN_OVERHEAD),
            },
        )
        _, records = await get(f"{base}/records?from=2")
        assert isinstance(records, list)
        assert [(r["sequence"], r["kind"], r["payload"], r["encoding"]) for r in records] == [
            (2, "data", "grüße", "utf-8"),
            (3, "data", "ff00", "hex"),
        ]
        assert records[1]["previous"] == records[0]["checksum"]
        assert (await get(f"{base}/records?from=1&limit=1"))[1] != records
        assert (await get(f"{base}/records?from=99"))[1] == []


async def test_description_fails_while_the_disk_is_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    async with lab(San()) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()
        node.san.hold()
        with monkeypatch.context() as patch:
            patch.setattr("node.vm.http.CHECK_TIMEOUT_S", 0.01)
            assert (await get(f"{base}/"))[0] == 503
        assert (await get(f"{base}/?check=no"))[0] == 200
        node.san.release()
        reply = await raw(base, b"GET / HTTP/1.0\r\n\r\n")
        assert (reply.split()[1], reply[-2:]) == (b"200", b"}\n")


async def test_description_fails_with_the_application() -> None:
    async with lab(San()) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()
        node.host.break_vm("D1", "application")
        assert (await get(f"{base}/"))[0] == 500


@on_both_loops
async def test_next_owner_has_every_acknowledged_record() -> None:
    san = San()
    async with lab(san) as one, lab(san, "b", 2) as two:
        one.host.start(start_of("D1", FIRST, LUN))
        base = await one.online()
        await asyncio.gather(*(post(f"{base}/append", f"r{n}".encode()) for n in range(30)))
        one.host.kill_all("the host dies")
        two.host.start(start_of("D1", FencingToken(2), LUN))
        base = await two.online("D1", FencingToken(2))
        _, records = await get(f"{base}/records")
        assert isinstance(records, list)
        assert {r["payload"] for r in records if r["kind"] == "data"} == {f"r{n}" for n in range(30)}
        assert [(r["fencing_token"], r["node"]) for r in records if r["kind"] == "boot"] == [(1, 1), (2, 2)]


@on_both_loops
async def test_twenty_vms_boot_concurrently() -> None:
    async with lab(San(luns=20)) as node:
        begun = time.monotonic()
        for number in range(20):
            node.host.start(start_of(f"D{number}", FIRST, LunId(LUN + number), 250_000))
        await node.until(lambda: len(node.started) == 20)
        assert time.monotonic() - begun < 20 * 0.25, "sequential boots would take at least this long"
        assert len(set(node.started.values())) == 20


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "code"),
    [
        ("POST", "/append", b"", 400, "size"),
        ("POST", "/append", b"x" * 401, 413, "size"),
        ("GET", "/append", b"", 405, "method"),
        ("POST", "/", b"x", 405, "method"),
        ("GET", "/elsewhere", b"", 404, "path"),
        ("GET", "/records?from=one", b"", 400, "query"),
        ("GET", "/records?from=0", b"", 400, "size"),
        ("GET", "/records?limit=-5", b"", 400, "size"),
    ],
)
@on_both_loops
async def test_invalid_request_gets_json_error_and_writes_nothing(
    method: str, path: str, body: bytes, status: int, code: str
) -> None:
    async with lab(San()) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()
        async with aiohttp.ClientSession() as client, client.request(method, base + path, data=body) as reply:
            error = await reply.json()
            assert (reply.status, error["error"]) == (status, code)
            assert error["reason"]
        _, about = await get(f"{base}/")
        assert isinstance(about, dict)
        assert about["sequence"] == 1


@on_both_loops
async def test_chunked_body_is_limited_and_malformed_http_is_rejected(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("DEBUG", "aiohttp.server")
    async with lab(San()) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()
        head = b"POST /append HTTP/1.1\r\nHost: d1\r\nTransfer-Encoding: chunked\r\n\r\n"
        reply = await raw(base, head + b"320\r\n" + b"x" * 0x320 + b"\r\n0\r\n\r\n")
        assert b" 413 " in reply.splitlines()[0]
        reply = await raw(base, b"\x16\x03\x01 this is not HTTP\r\n\r\n")
        assert b" 400 " in reply.splitlines()[0]
        assert not [record for record in caplog.records if record.name.startswith("aiohttp")]


@on_both_loops
async def test_append_is_not_acknowledged_until_the_array_responds() -> None:
    async with lab(San()) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()
        node.san.hold()
        waiting = asyncio.create_task(post(f"{base}/append", b"a"), name="append")
        await asyncio.wait_for(node.san.received.wait(), WAIT_S)
        assert (await get(f"{base}/?check=no"))[0] == 200
        assert not waiting.done()
        node.san.release()
        assert (await waiting)[0] == 200


@on_both_loops
async def test_fenced_vm_stops_and_reports_unknown_outcome() -> None:
    async with lab(San()) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()
        node.san.take_over("b")
        status, error = await post(f"{base}/append", b"late")
        assert (status, error["error"]) == (503, "unknown")
        assert "may or may not" in str(error["reason"])
        assert [entry[:3] for entry in node.stopped] == [("D1", FIRST, "fenced")]
        commands = node.san.commands
        with pytest.raises(aiohttp.ClientError):
            await get(f"{base}/")
        assert node.san.commands == commands


@on_both_loops
async def test_power_off_drops_all_connections_immediately() -> None:
    async with lab(San()) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()
        node.san.hold()
        append = raw(base, b"POST /append HTTP/1.1\r\nHost: d1\r\nContent-Length: 1\r\n\r\na")
        waiting = asyncio.create_task(append, name="append")
        await asyncio.wait_for(node.san.received.wait(), WAIT_S)
        node.host.stop("D1", FIRST, graceful=False, reason="killed")
        assert node.stopped == [("D1", FIRST, "terminated", "killed")]
        assert await waiting == b""
        with pytest.raises(aiohttp.ClientError):
            await get(f"{base}/")
        node.san.release()
        node.host.stop("D1", FIRST, graceful=False, reason="again")
        assert len(node.stopped) == 1


@pytest.mark.conforms("vm-network-health")
@on_both_loops
async def test_unplugged_vm_drops_requests_without_writing() -> None:
    async with lab(San()) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()
        node.host.unplugged = frozenset({"D1"})
        assert await raw(base, b"POST /append HTTP/1.1\r\nHost: d1\r\nContent-Length: 1\r\n\r\na") == b""
        with pytest.raises(aiohttp.ClientError):
            await get(f"{base}/")
        node.host.unplugged = frozenset({"D2"})
        assert await post(f"{base}/append", b"b") == (200, {"sequence": 2, "fencing_token": 1})


@on_both_loops
async def test_graceful_stop_completes_pending_appends() -> None:
    async with lab(San()) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()
        node.san.hold()
        waiting = asyncio.create_task(post(f"{base}/append", b"a"), name="append")
        await asyncio.wait_for(node.san.received.wait(), WAIT_S)
        node.host.stop("D1", FIRST, graceful=True, reason="moved")
        assert node.stopped == []
        node.san.release()
        assert await waiting == (200, {"sequence": 2, "fencing_token": 1})
        assert node.stopped == [("D1", FIRST, "shutdown", "moved")]


@on_both_loops
async def test_unresponsive_array_stops_vm_after_disk_timeout() -> None:
    async with lab(San(), disk_timeout_us=200_000) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()

        def silent(path: PathName, lun: LunId, command: Command, reply: Callable[[Result], None]) -> None:
            reply(UNKNOWN)  # a synchronous reply is the worst case for effect ordering

        node.host.submit = silent
        status, error = await post(f"{base}/append", b"a")
        assert (status, error["error"]) == (503, "unknown")
        assert [entry[2] for entry in node.stopped] == ["disk"]


@on_both_loops
async def test_vm_uses_whichever_path_is_up() -> None:
    async with lab(San()) as node:
        node.host.start(start_of("D1", FIRST, LUN, paths=(A,)))
        node.host.path_lost(A)
        before = node.san.commands
        node.host.use_path("D1", FIRST, PathAllowed(LUN, B))
        base = await node.online()
        assert node.san.commands > before
        assert (await post(f"{base}/append", b"a"))[0] == 200


@on_both_loops
async def test_every_start_reports_exactly_one_stop() -> None:
    async with lab(San(luns=4)) as node:
        node.host.start(start_of("D0", FIRST, LUN))
        node.host.start(start_of("D1", FIRST, LunId(LUN + 1), 60_000_000))
        node.host.start(start_of("D2", FIRST, LunId(99)))
        node.host.start(start_of("D3", FIRST, LunId(LUN + 3)))
        node.host.stop("D3", FIRST, graceful=True, reason="cancelled")
        await node.online("D0")
        await node.until(lambda: len(node.stopped) == 2)
        node.host.kill_all("quorum lost")
        assert sorted((vm, cause) for vm, _, cause, _ in node.stopped) == [
            ("D0", "terminated"),
            ("D1", "terminated"),
            ("D2", "disk"),
            ("D3", "shutdown"),
        ]
        assert node.host.running() == ()


@on_both_loops
async def test_bind_failure_crashes_vm_and_names_the_host() -> None:
    san = San()
    stopped: list[tuple[str, str]] = []
    done = asyncio.Event()

    def on_stopped(group: str, fencing_token: FencingToken, cause: str, reason: str) -> None:
        stopped.append((cause, reason))
        done.set()

    placement = VmEnvironment(NodeId(1), "HyperV-1", bind_host="192.0.2.1")
    host = VmHost(
        placement,
        san.submit_of("a"),
        on_started=lambda *_: None,
        on_stopped=on_stopped,
        disk_timeout_us=60_000_000,
        on_frozen=lambda *_: None,
        on_paused=lambda *_: None,
        on_damage=lambda *_: None,
        on_disks=lambda *_: None,
    )
    host.start(start_of("D1", FIRST, LUN))
    await asyncio.wait_for(done.wait(), WAIT_S)
    ((cause, reason),) = stopped
    assert cause == "crashed"
    assert "192.0.2.1" in reason
    await host.close()


@on_both_loops
async def test_full_journal_returns_507() -> None:
    """A distinct status tells clients not to retry."""
    async with lab(San(blocks=OWN_LUN_OVERHEAD + JOURNAL_LBA + 9)) as node:
        node.host.start(start_of("D1", FIRST, LUN))
        base = await node.online()
        statuses = [(await post(f"{base}/append", b"a"))[0] for _ in range(8)]
        assert statuses == [200] * 6 + [507] * 2
