"""Running labs refuse callers without the right credentials, log that, and stay healthy."""

import asyncio
import contextlib
import importlib
import json
import socket
import ssl
import subprocess
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import aiohttp
import grpc
import grpc.aio
import pytest
from google.protobuf import descriptor_pool
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc  # type: ignore[import-untyped]

from hvcluster.v1 import (
    chaos_pb2,
    chaos_pb2_grpc,
    consensus_pb2,
    consensus_pb2_grpc,
    san_pb2,
    san_pb2_grpc,
    share_pb2_grpc,
)
from model import operations as op
from model.cluster.definition import initiator_name
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.lab import lab_file
from model.values import replace
from node.array.blocking_session import CannotLogIn, DiskSession
from node.array.grpc_path import Stream
from node.iscsi.login import LoginOptions
from orchestrator.driver.driver import Address
from orchestrator.driver.initiator import TARGET
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir, ProcessRole
from orchestrator.launch import launcher
from orchestrator.launch.launcher import StartOptions
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate import access as operations
from orchestrator.operate.operations import perform
from runtime.iscsi import chap
from runtime.process import config, origin, ports, python_child
from runtime.rpc import channels, servers
from runtime.rpc.scsi_codec import PROTOCOL_VERSION
from runtime.security import access, storage
from runtime.security.access import AccessRole
from runtime.security.credentials import CERTIFICATE_FILE, Credentials
from tests.runtime.security import issued
from tests.support.timing import patient

WAIT_S = 60.0
LAB = """
cluster = {{ name = "GUARDED", profile = "ws2016", time_scale = 0.3 }}
network = {{ secure = {secure} }}
witness = {{ kind = "{witness}" }}
node = [{{ name = "One" }}, {{ name = "Two" }}, {{ name = "Three", transport = "iscsi" }}]
lun = [{{ id = 2, size = "16MiB" }}]
vm = [{{ name = "D1", lun = 2, boot_delay_ms = 0 }}]
"""
SERVERS = {
    ProcessRole.NODE: AccessRole.NODE,
    ProcessRole.SAN: AccessRole.ARRAY,
    ProcessRole.WITNESS: AccessRole.WITNESS,
}


@contextlib.contextmanager
def started(home: Path, *, secure: bool, witness: str) -> Iterator[Local]:
    directory = LabDir(home / "GUARDED")
    lab = lab_file.parse(patient(LAB.format(secure=json.dumps(secure), witness=witness)), "lab.toml")
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv(launcher.SECURE_VARIABLE, raising=False)
        driver = asyncio.run(launcher.up(lab, directory, StartOptions(tied=True)))
    try:
        asyncio.run(placement(driver))
        yield driver
    finally:
        asyncio.run(launcher.down(directory))


@pytest.fixture(scope="module")
def default(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Local]:
    with started(tmp_path_factory.mktemp("default"), secure=False, witness="cloud") as driver:
        yield driver


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Local]:
    with started(tmp_path_factory.mktemp("secure"), secure=True, witness="file-share") as driver:
        yield driver


async def placement(driver: Local) -> tuple[int, int]:
    """Wait for a healthy lab, and return the owner and the fencing token of D1. A failover changes them."""
    async with Observer(driver) as observer:
        group = (await observer.until_healthy(WAIT_S)).group("D1")
    assert group is not None
    return group.owner, group.fencing_token


@contextlib.asynccontextmanager
async def undisturbed(driver: Local) -> AsyncIterator[None]:
    before = await placement(driver)
    yield
    assert await placement(driver) == before


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(WAIT_S):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.05)


async def logged(driver: Local, process: str, text: str) -> None:
    await until(lambda: text in driver.directory.log(process).read_text())


def of(driver: Local, name: str) -> Credentials:
    return issued.of(driver.directory.authority, name)


def address(driver: Local, process: str, who: Credentials | None) -> Address:
    record = driver.runtime.process(process)
    assert record is not None
    return Address(record.spec.host, record.spec.port, who, SERVERS[record.spec.role])


async def status(channel: grpc.aio.Channel, method: str) -> grpc.StatusCode:
    """Call any kind of method with one empty message, and return the status."""
    stub: grpc.aio.UnaryStreamMultiCallable[bytes, bytes] = channel.unary_stream(method)
    call = stub(b"", timeout=WAIT_S)
    with contextlib.suppress(grpc.aio.AioRpcError):
        async for _ in call:
            pass
    return await call.code()


async def served_methods(where: Address) -> set[str]:
    """Return every method of the services that a running server lists through reflection."""
    async with where.channel() as channel:
        request = reflection_pb2.ServerReflectionRequest(list_services="")
        replies = [
            reply async for reply in reflection_pb2_grpc.ServerReflectionStub(channel).ServerReflectionInfo([request])
        ]
    services = (
        descriptor_pool.Default().FindServiceByName(service.name)
        for service in replies[0].list_services_response.service
    )
    return {f"/{service.full_name}/{method.name}" for service in services for method in service.methods}


def declared_methods() -> set[str]:
    """Return every method in the project's protobuf descriptors."""
    folder = Path(san_pb2.__file__).parent
    files = [importlib.import_module(f"hvcluster.v1.{path.stem}").DESCRIPTOR for path in folder.glob("*_pb2.py")]
    services = [service for file in files for service in file.services_by_name.values()]
    return {f"/{service.full_name}/{method.name}" for service in services for method in service.methods}


def test_access_table_lists_exactly_the_declared_methods() -> None:
    """A new gRPC method fails this test until it is classified in runtime/security/access.py."""
    assert {method for method in access.GRPC_METHODS if method.startswith("/hvcluster.")} == declared_methods()


@pytest.mark.system
async def test_every_method_needs_the_token_unless_it_is_public(default: Local, tmp_path: Path) -> None:
    """The methods are those that the running servers list, and those of a file share, which this lab lacks."""
    declared_methods()  # loads the descriptors
    other = issued.of(issued.lab(tmp_path, secure=False), "owner")
    share = await servers.serve(
        lambda server: share_pb2_grpc.add_FileShareServicer_to_server(share_pb2_grpc.FileShareServicer(), server),  # type: ignore[abstract]
        ["hvcluster.v1.FileShare"], ports.LOOPBACK, 0, default.credentials,
    )  # fmt: skip
    places = [address(default, name, default.credentials) for name in ("One", "san")]
    covered: set[str] = set()
    async with undisturbed(default):
        for where in (*places, Address(ports.LOOPBACK, share.port, default.credentials)):
            methods = await served_methods(where)
            covered |= methods
            for who in (None, other):
                async with replace(where, credentials=who).channel() as channel:
                    for method in methods:
                        public = AccessRole.ANYONE in access.GRPC_METHODS[method]
                        expected = grpc.StatusCode.OK if public else grpc.StatusCode.UNAUTHENTICATED
                        assert await status(channel, method) == expected, method
    await share.stop()
    assert covered == set(access.GRPC_METHODS)
    await logged(default, "san", "/hvcluster.v1.SanAdmin/DeleteLun")


async def test_method_that_is_not_in_the_table_is_refused_even_to_the_owner(tmp_path: Path) -> None:
    """Access is denied by default."""
    owner = issued.of(issued.lab(tmp_path, secure=False), "owner")

    async def echo(request: bytes, context: object) -> bytes:
        return request

    handler = grpc.method_handlers_generic_handler("new.Service", {"Echo": grpc.unary_unary_rpc_method_handler(echo)})
    served = await servers.serve(
        lambda server: server.add_generic_rpc_handlers((handler,)), [], ports.LOOPBACK, 0, owner
    )
    async with Address(ports.LOOPBACK, served.port, owner).channel() as channel:
        assert await status(channel, "/new.Service/Echo") == grpc.StatusCode.PERMISSION_DENIED
    await served.stop()


@pytest.mark.system
async def test_cloud_witness_refuses_unsigned_requests(default: Local) -> None:
    """The nodes sign theirs, so the witness has its blob."""
    where = address(default, "witness", None)
    async with aiohttp.ClientSession() as session:
        for method in ("GET", "HEAD", "PUT"):
            async with session.request(method, f"http://{where}/msft-cloud-witness/{default.definition.id}") as reply:
                assert reply.status == 403
    await logged(default, "witness", "not signed by a node")
    data = default.data_directory("witness")
    assert data is not None
    await until(lambda: list(data.glob(f"*{default.definition.id}*")))


@pytest.mark.system
async def test_cloud_witness_refuses_a_foreign_origin(default: Local) -> None:
    url = f"http://{address(default, 'witness', None)}/msft-cloud-witness/{default.definition.id}"
    async with aiohttp.request("GET", url, headers={"Origin": "http://elsewhere.example"}) as reply:
        assert (reply.status, await reply.text()) == (403, origin.REFUSAL)


@pytest.mark.system
def test_secure_lab_requires_chap_from_an_outside_initiator(secure: Local) -> None:
    with pytest.raises(CannotLogIn, match="authentication failed"):
        log_in(secure, "iqn.2026-01.example:outside", None)


def log_in(driver: Local, initiator: str, proof: chap.ChapCredentials | None) -> None:
    """Log in over iSCSI on a port that no node uses, and log out. Raises CannotLogIn."""
    array = config.load(config.ArrayConfig, driver.directory.config("san"))
    portal = (ports.LOOPBACK, array.iscsi_ports[0])
    DiskSession(portal, LoginOptions(initiator, TARGET, b"\x40\0\0\0\0\1", proof)).close()


@pytest.mark.system
@pytest.mark.parametrize("lab", ["default", "secure"])
def test_iscsi_login_in_a_node_name_needs_that_node_secret(lab: str, request: pytest.FixtureRequest) -> None:
    """No secret, a wrong secret and another node's secret are all refused."""
    driver: Local = request.getfixturevalue(lab)
    name, before = initiator_name("Three"), asyncio.run(placement(driver))
    for proof in (None, chap.ChapCredentials(name, "not-the-secret"), storage.node_chap(of(driver, "node-two"))):
        with pytest.raises(CannotLogIn, match="authentication failed"):
            log_in(driver, name, proof)
    log_in(driver, name, storage.node_chap(of(driver, "node-three")))
    asyncio.run(logged(driver, "san", "the initiator skipped authentication"))
    assert asyncio.run(placement(driver)) == before


@pytest.mark.system
@pytest.mark.parametrize("lab", ["default", "secure"])
def test_no_secret_is_in_a_log_or_a_command_line(lab: str, request: pytest.FixtureRequest) -> None:
    """No file outside the credentials folder has one, and neither have the environments and `--json`."""
    driver: Local = request.getfixturevalue(lab)
    root = driver.directory.authority.root
    secrets = {key for file in root.glob("*/identity.json") for _, key in Credentials(file.parent).identity.keys}
    secrets |= {(root / "authority" / "secret").read_text(), "PRIVATE KEY"}
    files = [path for path in driver.directory.path.rglob("*") if path.is_file() and root not in path.parents]
    files += [
        Path(f"/proc/{process.pid}/{part}") for process in driver.runtime.processes for part in ("cmdline", "environ")
    ]
    texts = {str(file): file.read_bytes() for file in files}
    command = python_child.hvc("security", "show", "--json", "--state", str(driver.directory.path.parent))
    texts["--json"] = subprocess.run(command, capture_output=True, timeout=WAIT_S, check=True).stdout
    assert json.loads(texts["--json"])["mode"] == {"default": "token", "secure": "tls"}[lab]
    assert [name for name, text in texts.items() if any(secret.encode() in text for secret in secrets)] == []


@pytest.mark.system
async def test_missing_foreign_and_expired_certificates_are_refused(secure: Local, tmp_path: Path) -> None:
    """The server refuses the handshake, so no method can be called. A command reports its own expired certificate."""
    issuer, where = secure.directory.authority, address(secure, "san", None)
    old = issued.expired(issuer, "owner", tmp_path / "old")
    anonymous = grpc.ssl_channel_credentials(old.ca_file.read_bytes())
    attempts: list[Callable[[], grpc.aio.Channel]] = [
        lambda: grpc.aio.secure_channel(str(where), anonymous, [("grpc.ssl_target_name_override", "array")]),
        lambda: channels.channel(where.host, where.port, "array", issued.foreign(issuer, tmp_path / "other")),
        lambda: channels.channel(where.host, where.port, "array", old),
        where.channel,
    ]
    log = secure.directory.log("san")
    async with undisturbed(secure):
        for attempt in attempts:
            before = log.read_text().count("Handshake failed")
            async with attempt() as channel:
                assert await status(channel, "/hvcluster.v1.SanAdmin/ListLuns") == grpc.StatusCode.UNAVAILABLE
            await until(lambda: log.read_text().count("Handshake failed") > before)  # noqa: B023
    with pytest.raises(Failure, match="expired on") as raised:
        replace(where, credentials=old).channel()
    assert raised.value.remedy == "run `hvc security renew`"


@pytest.mark.system
async def test_each_role_may_call_only_its_methods(secure: Local) -> None:
    """In particular, a node's certificate is refused for every operator call."""
    declared_methods()
    async with undisturbed(secure):
        for process in ("One", "san", "witness"):
            methods = await served_methods(address(secure, process, secure.credentials))
            for name in ("node-two", "switch", "bus-a", "owner"):
                who = of(secure, name)
                roles = {who.identity.holder.role, AccessRole.ANYONE}
                async with address(secure, process, who).channel() as channel:
                    for method in (method for method in methods if not roles & access.GRPC_METHODS[method]):
                        assert await status(channel, method) == grpc.StatusCode.PERMISSION_DENIED, (name, method)
    await logged(secure, "One", "node-two may not call this method")


@pytest.mark.system
async def test_client_refuses_a_server_with_the_certificate_of_another_node(secure: Local) -> None:
    """A node that takes over the address of another node or of the array receives nothing."""
    where, cluster = address(secure, "One", None), secure.definition.id
    for server in (access.node_server_name(cluster, 1), access.node_server_name(cluster, 2), "array"):
        async with channels.channel(where.host, where.port, server, secure.credentials) as channel:
            code = await status(channel, "/grpc.health.v1.Health/Check")
        assert (code == grpc.StatusCode.OK) == server.startswith("node-1.")


def path_login(node: str, port: str) -> san_pb2.PathRequest:
    login = san_pb2.PathLogin(
        protocol_version=PROTOCOL_VERSION, target=TARGET, initiator=initiator_name(node), port=port
    )
    return san_pb2.PathRequest(login=login)


async def is_accepted(stream: Stream, node: str, port: str) -> bool:
    """Log in on a gRPC path in the name of `node`."""
    await stream.write(path_login(node, port))
    reply = await stream.read()
    return isinstance(reply, san_pb2.PathResponse) and reply.login.accepted


@pytest.mark.system
async def test_node_cannot_speak_for_another_node(secure: Local) -> None:
    """Node Two sends a vote, log entries, memory and logins in the name of node Three."""
    two, cluster = of(secure, "node-two"), secure.definition.id
    header = consensus_pb2.Envelope(cluster_id=cluster, sender=3, receiver=1, store=1, incarnation=1)
    messages = [
        consensus_pb2.Envelope(request_vote=consensus_pb2.RequestVote(term=99)),
        consensus_pb2.Envelope(append_entries=consensus_pb2.AppendEntries(term=99)),
    ]
    async with undisturbed(secure), address(secure, "One", two).channel() as channel:
        for message in messages * 5:  # the tenth is logged with its count
            message.MergeFrom(header)
            await consensus_pb2_grpc.ConsensusStub(channel).Deliver(message)
        await logged(secure, "One", '"detail": "a message in the name of node 3", "count": 10')
        chunk = consensus_pb2.MemoryChunk(cluster_id=cluster, sender=3, receiver=1, group="D1")
        for call in (
            consensus_pb2_grpc.MemoryStub(channel).Copy(iter([chunk])),
            san_pb2_grpc.SanStub(channel).Path(iter([path_login("Three", "via-1")])),
            chaos_pb2_grpc.ChaosStub(channel).BreakVm(chaos_pb2.BreakVmRequest(group="D1", how="crash")),
        ):
            assert await call.code() == grpc.StatusCode.PERMISSION_DENIED
        await logged(secure, "One", "a memory stream in the name of node 3")
        async with address(secure, "san", two).channel() as array:
            for node, port, accepted in (("One", "A", False), ("One", "via-2", False), ("Two", "Z", True)):
                assert await is_accepted(san_pb2_grpc.SanStub(array).Path(), node, port) == accepted
        await logged(secure, "san", f"node-two may not log in as {initiator_name('One')}")


def presented(driver: Local, process: str, server: str) -> bytes:
    """Return the certificate that a process presents on a new connection, in PEM format."""
    record, owner = driver.runtime.process(process), of(driver, "owner")
    assert record is not None
    context = ssl.create_default_context(cafile=owner.ca_file)
    context.load_cert_chain(owner.folder / CERTIFICATE_FILE)
    context.set_alpn_protocols(["h2"])
    with (
        socket.create_connection((record.spec.host, record.spec.port), WAIT_S) as plain,
        context.wrap_socket(plain, server_hostname=server) as connection,
    ):
        return ssl.DER_cert_to_PEM_cert(connection.getpeercert(binary_form=True) or b"").encode()


@pytest.mark.system
@pytest.mark.parametrize("by", ["operator", "switch"])
async def test_certificates_are_renewed_without_a_failover(secure: Local, by: str) -> None:
    """The switch renews them by itself once its own certificate is due."""
    issuer = secure.directory.authority
    serving = {"One": ("node-one", "node"), "san": ("array", "array"), "bus-A": ("bus-a", "bus")}
    old = {process: presented(secure, process, server) for process, (_, server) in serving.items()}
    async with undisturbed(secure), Observer(secure) as observer:
        if by == "operator":
            await operations.renew(observer)
        else:
            issued.backdate(issuer, "switch", issuer.folder("switch"), days=70)
            await logged(secure, "switch", "certificates renewed")
        for process, (name, server) in serving.items():
            bundle = (issuer.folder(name) / CERTIFICATE_FILE).read_bytes()
            assert old[process] not in bundle
            await until(lambda: presented(secure, process, server) in bundle)  # noqa: B023


@pytest.mark.system
async def test_evicted_node_loses_access_until_it_is_added_again(secure: Local) -> None:
    """Its open gRPC stream and its iSCSI session end, and new ones are refused."""
    three = of(secure, "node-three")
    async with Observer(secure) as observer, address(secure, "san", three).channel() as channel:
        stream = san_pb2_grpc.SanStub(channel).Path()
        assert await is_accepted(stream, "Three", "Z")
        await perform(observer, op.RemoveNode("Three", force=True))
        async with asyncio.timeout(WAIT_S):
            assert await stream.code() == grpc.StatusCode.UNAUTHENTICATED
        assert await status(channel, "/hvcluster.v1.San/Path") == grpc.StatusCode.UNAUTHENTICATED
        await logged(secure, "san", "the initiator has lost access")
        with pytest.raises(CannotLogIn, match="authentication failed"):
            log_in(secure, initiator_name("Three"), storage.node_chap(three))
        await logged(secure, "One", "credentials reloaded")
        await logged(secure, "Three", "this node was evicted and has no access")

        def hears_no_peer(now: Snapshot) -> bool:
            return NodeId(3) in now.replies and not any(route.up for route in now.replies[NodeId(3)].routes)

        await observer.until(hears_no_peer, "the others to stop sending to the evicted node", WAIT_S)
        await perform(observer, op.AddNode("Three"))
        snapshot = await observer.until_healthy(WAIT_S)
        assert snapshot.outside() == set()


async def test_lab_may_leave_loopback_only_if_it_is_secure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing is created."""
    monkeypatch.delenv(launcher.SECURE_VARIABLE, raising=False)
    lab = replace(lab_file.parse(LAB.format(secure="false", witness="cloud"), "lab.toml"), bind="0.0.0.0")
    with pytest.raises(Failure, match="without encryption") as raised:
        await launcher.up(lab, LabDir(tmp_path / "OPEN"), StartOptions(tied=True))
    assert raised.value.status is Exit.REFUSED
    assert not (tmp_path / "OPEN").exists()


@pytest.mark.system
def test_lab_of_an_older_version_is_used_without_credentials(default: Local, tmp_path: Path) -> None:
    """Its processes were started without --credentials. A current lab whose credentials are gone is an error."""
    copy = LabDir(tmp_path / "COPY")
    copy.make()
    copy.save(default.runtime)
    with pytest.raises(Failure, match=r"cannot read .*identity\.json"):
        _ = Local(copy).credentials
    older = tuple(replace(process, spec=replace(process.spec, argv=("hvc",))) for process in default.runtime.processes)
    copy.save(replace(default.runtime, processes=older))
    assert Local(copy).credentials is None
