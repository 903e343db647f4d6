"""The protocol of `hvc chaos --client`, with real client processes. Each member of the application is a file."""

import asyncio
import contextlib
import os
import textwrap
import time
from collections.abc import AsyncIterator
from pathlib import Path
from unittest import mock

import pytest

from model.errors import Exit, Failure
from model.values import replace
from model.vms.guest_network import FloatingAddress
from orchestrator.clients.client_process import LAST_OUTPUT_S, ClientBroken, ClientProcess, client_command
from orchestrator.driver.driver import Address, Addresses
from orchestrator.recording.application import ApplicationClient, ApplicationTiming, find_application
from runs.verdict.history import HistoryFile
from tests.support.timing import TIMEOUT_S

ADDRESS = ["127.0.0.1", 1]
ADDRESSES = Addresses(ports={"one": {80: Address("one", 1)}, "two": {80: Address("two", 1)}})
TIMING = ApplicationTiming(write_every_s=0.01, retry_s=0.01, after_s=0.05, agree_s=0.1, missing_s=0.1)
REPLICATED = """
    import os, pathlib
    FOLDER = pathlib.Path(__file__).parent

    def add(address, value):
        for member in ("one", "two"):
            with open(FOLDER / member, "a") as file:
                file.write(f"{value}\\n")

    def read(address):
        return (FOLDER / address[0]).read_text().split()
"""


def write_client(folder: Path, source: str) -> str:
    file = folder / "client.py"
    file.write_text(textwrap.dedent(source))
    return str(file)


@contextlib.asynccontextmanager
async def client_process(client: str) -> AsyncIterator[ClientProcess]:
    process = ClientProcess(client_command(client), {})
    try:
        yield process
    finally:
        await process.close()


@contextlib.asynccontextmanager
async def started(client: str, timing: ApplicationTiming = TIMING) -> AsyncIterator[ApplicationClient]:
    with contextlib.closing(HistoryFile()) as history:
        application = ApplicationClient(
            client, history, addresses=lambda: ADDRESSES, variables={}, note=print, problem=print, timing=timing
        )
        try:
            await application.start({"one": "", "two": ""})
            yield application
        finally:
            await application.close()


async def test_python_client_may_print_be_asynchronous_and_import_its_neighbours(tmp_path: Path) -> None:
    (tmp_path / "probe.py").write_text("VALUES = [b'1', '2']")  # hvcluster has a module of this name too
    source = """
        import probe
        PORT = 80
        print("loading")
        async def read(address):
            print(address)
            return probe.VALUES
    """
    async with client_process(write_client(tmp_path, source)) as process:
        described = await process.call("describe", TIMEOUT_S)
        assert (described.operations, described.port) == (["read"], 80)
        assert (await process.call("read", TIMEOUT_S, address=ADDRESS)).values == [1, 2]


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ("raise OSError('refused')", "OSError: refused"),
        ("return False", "add returned False"),
        ("raise SystemExit('giving up')", "the client exited: giving up"),
    ],
)
async def test_failed_write_is_not_acknowledged_and_the_next_one_works(tmp_path: Path, body: str, error: str) -> None:
    source = f"def add(address, value):\n    if value == 1:\n        {body}"
    async with client_process(write_client(tmp_path, source)) as process:
        assert (await process.call("add", TIMEOUT_S, address=ADDRESS, value=1)).error == error
        assert (await process.call("add", TIMEOUT_S, address=ADDRESS, value=2)).error is None


async def test_python_client_that_is_slow_to_exit_keeps_its_message(tmp_path: Path) -> None:
    source = f"""
        import time
        class SlowMessage:
            def __str__(self):
                time.sleep({2 * LAST_OUTPUT_S})  # as on a busy machine
                return "giving up"
        def add(address, value):
            raise SystemExit(SlowMessage())
    """
    async with client_process(write_client(tmp_path, source)) as process:
        assert (await process.call("add", TIMEOUT_S, address=ADDRESS, value=1)).error == "the client exited: giving up"


async def test_client_that_closes_its_replies_first_keeps_its_message(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("orchestrator.clients.client_process.LAST_OUTPUT_S", TIMEOUT_S)
    async with client_process("read request; exec >&-; sleep 0.5; echo giving up >&2") as process:
        assert (await process.call("add", TIMEOUT_S, address=ADDRESS, value=1)).error == "the client exited: giving up"


async def test_client_that_hangs_is_killed_and_started_again(tmp_path: Path) -> None:
    source = """
        import os, time
        def add(address, value):
            time.sleep(3600)
        def read(address):
            return [os.getpid()]
    """
    async with client_process(write_client(tmp_path, source)) as process:
        first = (await process.call("read", TIMEOUT_S, address=ADDRESS)).values
        assert (await process.call("add", 0.1, address=ADDRESS, value=1)).error == "no reply within 0.1 s"
        assert first is not None
        with pytest.raises(ProcessLookupError):
            os.kill(first[0], 0)
        assert (await process.call("read", TIMEOUT_S, address=ADDRESS)).values


@pytest.mark.parametrize(
    "reply",
    ["hello", "{}", '{"id": 2, "values": []}', '{"id": 1}', '{"id": 1, "values": ["x"]}', '{"id": 1, "eror": "x"}'],
)
async def test_nonsense_is_never_taken_for_a_result(reply: str) -> None:
    async with client_process(f"read request; echo '{reply}'; read request") as process:
        with pytest.raises(ClientBroken):
            await process.call("read", TIMEOUT_S, address=ADDRESS)


@pytest.mark.parametrize(
    ("source", "status", "text"),
    [
        ("import no_such_driver", Exit.USAGE, "No module named 'no_such_driver'"),
        ("def add(address, value): pass", Exit.USAGE, "has no read"),
        ("PORT = 81\ndef add(address, value): pass\ndef read(address): return []", Exit.USAGE, "port 81"),
        ("def add(address, value): 1 / 0\ndef read(address): return []", Exit.INCONCLUSIVE, "ZeroDivisionError"),
        ("def add(address, value): pass\ndef read(address): return []", Exit.INCONCLUSIVE, "one lacks it"),
        (REPLICATED + "    def is_leader(address): return {}['role']", Exit.INCONCLUSIVE, "is_leader fails.*KeyError"),
    ],
)
async def test_wrong_client_is_refused_before_any_fault(tmp_path: Path, source: str, status: Exit, text: str) -> None:
    with pytest.raises(Failure, match=text) as refused:
        async with started(write_client(tmp_path, source), replace(TIMING, start_s=0.1)):
            pass
    assert refused.value.status is status


@pytest.mark.parametrize(
    ("emptied", "is_lost", "lacking"), [((), False, []), (("two",), False, ["two"]), (("one", "two"), True, [])]
)
async def test_check_finds_lost_values_and_members_that_disagree(
    tmp_path: Path, emptied: tuple[str, ...], is_lost: bool, lacking: list[str]
) -> None:
    async with started(write_client(tmp_path, REPLICATED)) as application:
        assert await application.check()
        earlier = set(application.timeline.acknowledged)
        for member in emptied:
            (tmp_path / member).write_text("")
        application.resume()
        assert await application.check() == (not emptied)
        assert application.timeline.lost == (earlier if is_lost else set())
        assert list(application.timeline.findings[-1].lacking) == lacking


async def test_writes_continue_until_every_member_has_returned(tmp_path: Path) -> None:
    source = (
        REPLICATED
        + """
    stored = read

    def read(address):
        if address[0] == "two" and (FOLDER / "booting").exists():
            (FOLDER / "asked").touch()
            raise OSError("refused")
        return stored(address)
    """
    )
    async with started(write_client(tmp_path, source)) as application, asyncio.TaskGroup() as tasks:
        (tmp_path / "booting").touch()
        check = tasks.create_task(application.check())
        async with asyncio.timeout(TIMEOUT_S):
            while not (tmp_path / "asked").exists():
                await application.until_acknowledged()
        was_writing = application.is_writing
        (tmp_path / "booting").unlink()
        assert await check
    assert was_writing


@pytest.mark.parametrize("outage_s", [1, 3600])
async def test_check_waits_for_the_end_of_an_outage_that_follows_the_recovery(tmp_path: Path, outage_s: int) -> None:
    recovers = outage_s == 1
    source = (
        REPLICATED
        + f"""
    import time
    store = add

    def add(address, value):
        broken = FOLDER / "broken"
        if broken.exists() and time.time() - broken.stat().st_mtime < {outage_s}:
            raise OSError("read-only")
        store(address, value)
    """
    )
    async with started(write_client(tmp_path, source)) as application:
        until_acknowledged = application.until_acknowledged

        async def break_after_recovery() -> bool:
            is_served = await until_acknowledged()
            if not (tmp_path / "broken").exists():
                (tmp_path / "broken").touch()
                application.timing = replace(TIMING, recovery_s=TIMEOUT_S if recovers else 0.3)
            return is_served

        with mock.patch.object(application, "until_acknowledged", break_after_recovery):
            assert await application.check() == recovers
        assert application.timeline.has_given_up != recovers


async def test_time_without_a_read_includes_the_wait_while_the_writes_continued(tmp_path: Path) -> None:
    source = REPLICATED.replace(
        "def read(address):\n", "def read(address):\n        assert not (FOLDER / 'x').exists()\n"
    )
    async with started(write_client(tmp_path, source)) as application:
        (tmp_path / "x").touch()
        application.timing = replace(TIMING, recovery_s=0.3, reader_s=0.01)
        with mock.patch.object(application, "until_acknowledged", return_value=True):
            assert not await application.check()
        read = application.timeline.findings[-1].read
        assert read.at_s - read.since_s >= 0.3


async def test_burst_writes_without_the_usual_pause(tmp_path: Path) -> None:
    async with started(write_client(tmp_path, REPLICATED)) as application:
        assert "the client paused" in application.describe_resolution()
        application.timing = replace(TIMING, burst_s=3600)
        await application.burst()
        application.timing = replace(TIMING, write_every_s=3600)
        for _ in range(20):  # without the burst, each member would get at most one more write
            assert await asyncio.wait_for(application.until_acknowledged(), TIMEOUT_S)
        assert "at the faults, a write took" in application.describe_resolution()


async def test_values_of_a_run_that_began_later_are_ignored_but_garbage_is_not(tmp_path: Path) -> None:
    client = write_client(tmp_path, REPLICATED)
    for member in ("one", "two"):
        (tmp_path / member).write_text("5\n")  # the user's own data
    async with started(client) as first:
        async with started(client) as second:
            assert await second.check()
        assert await first.check()
        for member in ("one", "two"):
            with (tmp_path / member).open("a") as file:
                file.write(f"17\n{10**18}\n")
        first.resume()
        assert not await first.check()
        assert first.timeline.findings[-1].invented == (17, 10**18)


async def test_only_member_that_takes_writes_is_the_leader(tmp_path: Path) -> None:
    source = REPLICATED.replace(
        "    def add(address, value):\n", "    def add(address, value):\n        assert address[0] == 'two'\n"
    )
    async with started(write_client(tmp_path, source)) as application:
        assert await application.leader() == "two"


def test_floating_address_is_the_only_endpoint_for_the_guests_on_its_network() -> None:
    ports = {"10.0.2.200": {80: Address("127.0.0.1", 1)}}
    addresses = Addresses(ports=ports, floating={FloatingAddress("shop", "10.0.2.200"): "one"})
    layout = find_application(addresses, {"one": "", "two": "", "other": "DMZ"}, None)
    assert (layout.members, list(layout.endpoints)) == (("one", "two"), ["shop"])


def test_each_floating_address_with_the_port_is_an_endpoint() -> None:
    ports = {"10.0.2.200": {80: Address("127.0.0.1", 1)}, "10.0.2.201": {80: Address("127.0.0.1", 2)}}
    floating = {FloatingAddress("a", "10.0.2.200"): "one", FloatingAddress("b", "10.0.2.201"): "two"}
    layout = find_application(Addresses(ports=ports, floating=floating), {"one": "", "two": ""}, 80)
    assert list(layout.endpoints) == ["a", "b"]


@pytest.mark.parametrize("is_replicated", [True, False])
async def test_remaining_member_is_read_while_the_writes_continue(tmp_path: Path, is_replicated: bool) -> None:
    async with started(write_client(tmp_path, REPLICATED)) as application:
        assert await application.until_acknowledged()
        before_s = time.monotonic()
        if not is_replicated:
            (tmp_path / "two").write_text("")
        async with asyncio.timeout(TIMEOUT_S):
            while "two" not in application.timeline.endpoints_serving_since(before_s):
                await application.until_acknowledged()
        assert await application.check_without(["one"], before_s) == is_replicated
        assert list(application.timeline.remaining_findings[-1].read.values) == ["two"]
        assert application.is_writing
