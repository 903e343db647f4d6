"""The file share and cloud witness servers as real processes, and witnesses on a mounted share."""

import asyncio
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import asynccontextmanager
from pathlib import Path
from signal import SIGKILL

import pytest
from aiohttp import ClientSession

from model.cluster.definition import FileWitnessKind, WitnessResource
from model.cluster.vocabulary import NodeId
from model.links.impairment import Impairment
from model.links.table import WITNESS_END, LinkKind, LinkTable
from model.storage.witness_file import NO_REPLY, ReadFile, ShareOutcome, ShareReply, WriteFile
from node.core.quorum.file_arbitration import TagRecord
from node.net.link_faults import Direction, LinkFaults
from node.net.witness_client import CONTAINER, WitnessClient, WitnessClients
from runtime.process import parent, ports, ready
from runtime.witness import witness_file
from runtime.witness.witness_file import FILE
from tests.node.net.link_faults import set_fault
from tests.san.witness.exchanges import DEADLINE_S, exchange

KINDS = list(FileWitnessKind)


@asynccontextmanager
async def server(kind: FileWitnessKind | None, data: Path, port: int) -> AsyncIterator[asyncio.subprocess.Process]:
    """Run a witness server. Without a kind, it serves both."""
    argv = ["-m", "san.witness", "--kind", kind.value if kind else "both", "--data", str(data), "--port", str(port)]
    log = data.with_suffix(".log")
    with ready.Announcement() as announcement:
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            *argv,
            "--log",
            str(log),
            *announcement.arguments(),
            *parent.arguments(),
            pass_fds=(announcement.fd,),
        )
        announcement.started()
        try:
            await announcement.wait(process, "witness", DEADLINE_S, log)
            yield process
        finally:
            if process.returncode is None:
                process.kill()
            await process.wait()


@asynccontextmanager
async def connection(
    kind: FileWitnessKind, port: int, cluster: str = "c1"
) -> AsyncIterator[tuple[WitnessClient, LinkFaults]]:
    """Yield a node's connection to the witness server."""
    cuts = LinkFaults(NodeId(1))
    share = WitnessClient(kind, (ports.LOOPBACK, port), cluster, cuts, DEADLINE_S)
    try:
        yield share, cuts
    finally:
        await share.close()


@pytest.mark.system
@pytest.mark.parametrize("kind", KINDS)
async def test_acknowledged_write_survives_a_kill(kind: FileWitnessKind, tmp_path: Path) -> None:
    (port,) = ports.free(1)
    data = tmp_path / "place"
    async with connection(kind, port) as (share, _):
        async with server(kind, data, port) as process:
            assert await exchange(share, ReadFile()) == ShareReply(ShareOutcome.DONE)
            first = await exchange(share, WriteFile(b"one", ""))
            second = await exchange(share, WriteFile(b"two", first.version))
            assert (first.outcome, second.outcome) == (ShareOutcome.DONE, ShareOutcome.DONE)
            process.send_signal(SIGKILL)
            await process.wait()
            assert await exchange(share, ReadFile()) == NO_REPLY
        async with server(kind, data, port):
            found = await exchange(share, ReadFile())
            while found == NO_REPLY:  # the channel has not reconnected yet
                found = await exchange(share, ReadFile())
            assert found == ShareReply(ShareOutcome.DONE, b"two", second.version)
            assert (await exchange(share, WriteFile(b"late", first.version))) == ShareReply(
                ShareOutcome.CHANGED, b"two", second.version
            )


@pytest.mark.system
@pytest.mark.parametrize("kind", KINDS)
async def test_only_one_of_two_writes_over_the_same_version_succeeds(kind: FileWitnessKind, tmp_path: Path) -> None:
    (port,) = ports.free(1)
    async with (
        server(kind, tmp_path / "place", port),
        connection(kind, port) as (one, _),
        connection(kind, port) as (two, _),
    ):
        replies = await asyncio.gather(exchange(one, WriteFile(b"a", "")), exchange(two, WriteFile(b"b", "")))
        assert sorted(answer.outcome.name for answer in replies) == ["CHANGED", "DONE"]
        loser = next(answer for answer in replies if answer.outcome is ShareOutcome.CHANGED)
        assert (await exchange(one, ReadFile())).data == loser.data


@pytest.mark.system
@pytest.mark.parametrize("kind", KINDS)
async def test_each_cluster_has_its_own_file(kind: FileWitnessKind, tmp_path: Path) -> None:
    (port,) = ports.free(1)
    async with (
        server(kind, tmp_path / "place", port),
        connection(kind, port) as (one, _),
        connection(kind, port, "c2") as (two, _),
    ):
        await exchange(one, WriteFile(b"of c1", ""))
        assert await exchange(two, ReadFile()) == ShareReply(ShareOutcome.DONE)
    assert (tmp_path / "place" / "c1" / FILE).read_bytes().endswith(b"of c1")


@pytest.mark.system
async def test_one_server_keeps_a_file_for_each_added_witness(tmp_path: Path) -> None:
    """This is the server of a lab in containers. Each witness accepts a write that expects no file."""
    port = next(port for port in ports.free(20) if ports.is_free(port + 1))
    witnesses = [WitnessResource(None, kind, name) for kind in KINDS for name in ("a", "b.c", "x" * 48)]
    clients = WitnessClients(None, (ports.LOOPBACK, port), "228f9b856bfe", LinkFaults(NodeId(1)), DEADLINE_S)
    replies: asyncio.Queue[ShareReply] = asyncio.Queue()
    async with server(None, tmp_path / "place", port):
        try:
            for witness in witnesses:
                clients.call(witness, WriteFile(b"first", ""), replies.put_nowait)
                assert (await replies.get()).outcome is ShareOutcome.DONE, witness
        finally:
            await clients.close()
    owners = [witness_file.cluster_of(file.parent.name) for file in tmp_path.glob(f"place/*/{FILE}")]
    assert owners == ["228f9b856bfe"] * len(witnesses)


@pytest.mark.system
@pytest.mark.parametrize(("direction", "written"), [(Direction.OUT, b""), (Direction.IN, b"once")])
async def test_request_on_a_cut_link_is_unknown(direction: Direction, written: bytes, tmp_path: Path) -> None:
    """The request may or may not have been executed."""
    (port,) = ports.free(1)
    kind = FileWitnessKind.FILE_SHARE
    async with server(kind, tmp_path / "place", port), connection(kind, port) as (other, _):
        cuts = LinkFaults(NodeId(1))
        share = WitnessClient(kind, (ports.LOOPBACK, port), "c1", cuts, 1.0)
        set_fault(cuts, LinkKind.WITNESS, WITNESS_END, "in" if direction is Direction.IN else "out")
        assert await exchange(share, WriteFile(b"once", "")) == NO_REPLY
        async with asyncio.timeout(DEADLINE_S):
            while (
                await exchange(other, ReadFile())
            ).data != written:  # the request may have timed out before it was sent
                assert await exchange(share, WriteFile(b"once", "")) == NO_REPLY
        cuts.apply(LinkTable())
        set_fault(cuts, LinkKind.WITNESS, WITNESS_END, "out", Impairment(delay_us=2_000_000))
        assert await exchange(share, ReadFile()) == NO_REPLY
        await share.close()


@pytest.mark.system
async def test_blob_supports_get_head_and_conditional_put(tmp_path: Path) -> None:
    """An unconditional PUT is refused."""
    (port,) = ports.free(1)
    url = f"http://{ports.LOOPBACK}:{port}/{CONTAINER}/c1"
    async with server(FileWitnessKind.CLOUD, tmp_path / "place", port), ClientSession() as session:
        assert (await session.get(url)).status == 404
        assert (await session.put(url, data=b"x")).status == 400
        made = await session.put(url, data=b"x", headers={"If-None-Match": "*"})
        assert made.status == 201
        assert (await session.put(url, data=b"y", headers={"If-None-Match": "*"})).status == 412
        head = await session.head(url)
        assert (head.status, head.headers["ETag"]) == (200, made.headers["ETag"])
        big = await session.put(url, data=bytes(70_000), headers={"If-Match": made.headers["ETag"]})
        assert big.status == 413
        assert (await session.put(f"{url}/../../evil", data=b"y", headers={"If-None-Match": "*"})).status >= 400


@pytest.mark.system
async def test_second_server_on_the_same_directory_is_refused(tmp_path: Path) -> None:
    """Two servers would not see each other's versions."""
    (port,) = ports.free(1)
    async with server(FileWitnessKind.FILE_SHARE, tmp_path / "place", port):
        argv = [sys.executable, "-m", "san.witness", "--data", str(tmp_path / "place")]
        done = await asyncio.to_thread(
            subprocess.run, argv, capture_output=True, text=True, check=False, timeout=DEADLINE_S
        )
    assert done.returncode == 2
    assert "in use by another process" in done.stderr


@asynccontextmanager
async def mounted(directory: Path, cluster: str = "c1") -> AsyncIterator[WitnessClient]:
    """Yield a node's access to a mounted share."""
    share = WitnessClient(FileWitnessKind.FILE_SHARE, directory, cluster, LinkFaults(NodeId(1)), DEADLINE_S)
    try:
        yield share
    finally:
        await share.close()


@pytest.mark.conforms("usb-witness")
async def test_mounted_share_is_a_lock_for_all_its_users(tmp_path: Path) -> None:
    """Only one write over a version succeeds, and a stale write is rejected."""
    witness_file.prepare(tmp_path, "c1")
    async with mounted(tmp_path) as one, mounted(tmp_path) as two:
        assert await exchange(one, ReadFile()) == ShareReply(ShareOutcome.DONE)
        replies = await asyncio.gather(*(exchange(share, WriteFile(b"a", "")) for share in (one, two, one, two)))
        assert sorted(answer.outcome.name for answer in replies) == ["CHANGED"] * 3 + ["DONE"]
        first = next(answer for answer in replies if answer.outcome is ShareOutcome.DONE)
        second = await exchange(two, WriteFile(b"next", first.version))
        assert await exchange(one, WriteFile(b"late", first.version)) == ShareReply(
            ShareOutcome.CHANGED, b"next", second.version
        )
    assert (tmp_path / "c1" / FILE).read_bytes().endswith(b"next")


class PromptExecutor(ThreadPoolExecutor):
    """Finishes each job before `submit` returns, as when a busy machine runs the worker thread first."""

    def submit[**P, T](self, job: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        future = super().submit(job, *args, **kwargs)
        wait((future,), timeout=DEADLINE_S)
        return future


async def test_simultaneous_writes_to_a_fast_share_each_get_their_own_reply(tmp_path: Path) -> None:
    """The second write starts after the first has finished, but before its caller has read the reply."""
    asyncio.get_running_loop().set_default_executor(PromptExecutor())
    witness_file.prepare(tmp_path, "c1")
    async with mounted(tmp_path) as share:
        stale, current = await asyncio.gather(
            exchange(share, WriteFile(b"stale", "7")), exchange(share, WriteFile(b"current", ""))
        )
    assert stale.outcome is ShareOutcome.CHANGED
    assert current.outcome is ShareOutcome.DONE


@pytest.mark.conforms("usb-witness")
async def test_unmounted_share_is_not_used_as_a_witness(tmp_path: Path) -> None:
    """A node must not create a private witness in the empty mount point."""
    async with mounted(tmp_path) as share:
        assert await exchange(share, WriteFile(b"mine", "")) == NO_REPLY
        assert await exchange(share, ReadFile()) == NO_REPLY
    assert list(tmp_path.iterdir()) == []


@pytest.mark.system
@pytest.mark.conforms("usb-witness")
async def test_lock_is_awaited_and_released_when_its_holder_dies(tmp_path: Path) -> None:
    """A machine that dies during a write leaves the old file and no lock."""
    witness_file.prepare(tmp_path, "c1")
    lock = tmp_path / "c1" / witness_file.LOCK
    hold = (
        f"import fcntl, sys; f = open({str(lock)!r}, 'w'); fcntl.flock(f, fcntl.LOCK_EX); print(1, flush=True); input()"
    )
    holder = await asyncio.create_subprocess_exec(
        sys.executable, "-c", hold, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    try:
        assert holder.stdout is not None
        await holder.stdout.readline()
        with pytest.raises(witness_file.Busy):
            witness_file.execute(tmp_path, "c1", ReadFile(), 0.02)
        async with mounted(tmp_path) as share:
            pending = asyncio.create_task(exchange(share, WriteFile(b"mine", "")))
            holder.send_signal(SIGKILL)
            assert (await pending).outcome is ShareOutcome.DONE
    finally:
        if holder.returncode is None:
            holder.kill()
        await holder.wait()


async def test_foreign_file_is_neither_used_nor_overwritten(tmp_path: Path) -> None:
    witness_file.prepare(tmp_path, "c1")
    (tmp_path / "c1" / FILE).write_bytes(b"a letter")
    async with mounted(tmp_path) as share:
        found = await exchange(share, ReadFile())
        assert TagRecord.decode(found.data) is None
        assert found.version
        assert (await exchange(share, WriteFile(b"mine", found.version))).outcome is ShareOutcome.CHANGED
    assert (tmp_path / "c1" / FILE).read_bytes() == b"a letter"
