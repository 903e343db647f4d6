"""A cloud witness with a storage account, on hvcluster's blob server and on Azurite if installed (npm install
azurite).
"""

import asyncio
import base64
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import ClientError, ClientSession

from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import NodeId
from model.lab import blob_account
from model.lab.blob_account import BlobAccount
from model.storage.witness_file import ACCESS_DENIED, NO_FILE, ReadFile, ShareOutcome, ShareReply, WriteFile
from node.net.link_faults import LinkFaults
from node.net.witness_client import WitnessClient
from runtime.process import ports
from tests.san.witness.exchanges import DEADLINE_S, exchange

pytestmark = pytest.mark.system

SERVICES = [
    "ours",
    pytest.param("azurite", marks=pytest.mark.needs("azurite-blob")),
]


@asynccontextmanager
async def service(kind: str, folder: Path) -> AsyncIterator[BlobAccount]:
    """Run a blob service with one account on a free port."""
    (port,) = ports.free(1)
    key = base64.b64encode(os.urandom(32)).decode()
    text = f"AccountName=lab;AccountKey={key};BlobEndpoint=http://{ports.LOOPBACK}:{port}/lab"
    file = folder / "account"
    file.write_text(text)
    data = folder / kind
    if kind == "ours":
        argv = [sys.executable, "-m", "san.witness", "--kind", "cloud", "--account", str(file)]
        argv += ["--data", str(data), "--port", str(port), "--log", str(folder / "log")]
    else:
        argv = ["azurite-blob", "--blobHost", ports.LOOPBACK, "--blobPort", str(port), "--location", str(data)]
        argv += ["--silent", "--disableTelemetry", "--skipApiVersionCheck"]
    environment = os.environ | {"AZURITE_ACCOUNTS": f"lab:{key}"}
    process = await asyncio.create_subprocess_exec(*argv, env=environment, stdout=subprocess.DEVNULL)
    try:
        async with asyncio.timeout(DEADLINE_S), ClientSession() as session:
            while process.returncode is None:
                try:
                    await (await session.get(f"http://{ports.LOOPBACK}:{port}/")).release()
                    break
                except ClientError:
                    await asyncio.sleep(0.05)
        assert process.returncode is None, (folder / "log").read_text()
        yield blob_account.load(file)
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


@asynccontextmanager
async def connection(account: BlobAccount, cluster: str = "c1") -> AsyncIterator[WitnessClient]:
    """Yield a node's connection to the blob service."""
    share = WitnessClient(FileWitnessKind.CLOUD, account, cluster, LinkFaults(NodeId(1)), DEADLINE_S)
    try:
        yield share
    finally:
        await share.close()


@pytest.mark.conforms("cloud-witness")
@pytest.mark.parametrize("kind", SERVICES)
async def test_conditional_writes_make_the_blob_a_lock(kind: str, tmp_path: Path) -> None:
    """The container is created on first use, and only the first write over a version succeeds."""
    async with service(kind, tmp_path) as account, connection(account) as one, connection(account) as two:
        assert await exchange(one, ReadFile()) == ShareReply(ShareOutcome.DONE)
        replies = await asyncio.gather(exchange(one, WriteFile(b"a", NO_FILE)), exchange(two, WriteFile(b"b", NO_FILE)))
        assert sorted(answer.outcome.name for answer in replies) == ["CHANGED", "DONE"]
        first = next(answer for answer in replies if answer.outcome is ShareOutcome.DONE)
        second = await exchange(two, WriteFile(b"next", first.version))
        assert second.outcome is ShareOutcome.DONE
        late = await exchange(one, WriteFile(b"late", first.version))
        assert late == ShareReply(ShareOutcome.CHANGED, b"next", second.version)
        async with connection(account, "c2") as other:
            assert await exchange(other, ReadFile()) == ShareReply(ShareOutcome.DONE)
            none = await exchange(other, WriteFile(b"x", first.version))
            assert none == ShareReply(ShareOutcome.CHANGED)


@pytest.mark.conforms("cloud-witness")
@pytest.mark.parametrize("kind", SERVICES)
async def test_wrong_key_is_reported_as_a_refusal_not_a_timeout(kind: str, tmp_path: Path) -> None:
    """Event 1659: the service responds, but nothing is read or written."""
    async with service(kind, tmp_path) as account, connection(account) as share:
        written = await exchange(share, WriteFile(b"a", NO_FILE))
        wrong_key = BlobAccount(account.name, b"another key", account.endpoint)
        async with connection(wrong_key) as other:
            assert await exchange(other, ReadFile()) == ACCESS_DENIED
            assert await exchange(other, WriteFile(b"b", written.version)) == ACCESS_DENIED
        assert (await exchange(share, ReadFile())).data == b"a"
