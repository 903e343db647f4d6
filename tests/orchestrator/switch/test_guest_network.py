"""The switch's network between real VmNetwork services and a real array. The test itself plays the guests."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from model.cluster.vocabulary import LunId, PathName
from model.links.table import LinkKind
from model.vms.guest_network import guest_initiator
from orchestrator.switch.packets import BROADCAST
from runtime.process import config, ports
from runtime.process.config import TARGET_NAME, ArrayConfig, GuestNetworkConfig, HostPort, LunMask
from runtime.process.ethernet import EthernetSocket
from tests.node.net.link_faults import set_fault
from tests.orchestrator.switch.network_bench import network_bench, qemu_on
from tests.support.programs import run
from tools.bench.labs import running_array

pytestmark = [pytest.mark.system, pytest.mark.needs("qemu-system-x86_64")]

TCP_BROADCAST = BROADCAST + bytes(6) + b"\x08\x00" + bytes(9) + b"\x06" + bytes(10)
"""The switch keeps such frames for a guest that is not connected yet."""


def say(adapter: EthernetSocket, word: bytes) -> None:
    frame = TCP_BROADCAST + word
    with socket.fromfd(adapter.fd, socket.AF_UNIX, socket.SOCK_STREAM) as guest:
        guest.sendall(len(frame).to_bytes(4) + frame)


async def hear_until(adapter: EthernetSocket, word: bytes) -> bytes:
    heard = b""
    with socket.fromfd(adapter.fd, socket.AF_UNIX, socket.SOCK_STREAM) as guest:
        guest.setblocking(False)
        while word not in heard:
            heard += await asyncio.get_running_loop().sock_recv(guest, 4096)
    return heard


@pytest.mark.smoke
async def test_guest_hears_its_peers_but_no_stale_copy_and_none_behind_a_cut() -> None:
    async with network_bench(GuestNetworkConfig(networks={"A": "", "B": ""})) as bench:
        listener = bench.announce("A", 1)
        stale = bench.announce("B", 2, node=2)
        say(stale, b"first")
        await hear_until(listener, b"first")

        current = bench.announce("B", 3, node=3)
        say(stale, b"stale")
        say(current, b"current")
        assert b"stale" not in await hear_until(listener, b"current")

        set_fault(bench.faults, LinkKind.PEERS, "3", "in")
        say(current, b"cut off")
        say(bench.announce("Added", 4, node=2), b"added")
        assert b"cut off" not in await hear_until(listener, b"added")


@contextlib.asynccontextmanager
async def iscsi_guest(folder: Path) -> AsyncIterator[dict[str, str]]:
    """Yield iSCSI URLs whose connections come from the guest of G1, and that of the hosts' portal as "direct"."""
    own, foreign, public = map(LunId, (5, 6, 7))
    array = ArrayConfig(
        data=folder,
        iscsi_ports=(0,),
        luns=((own, 2048), (foreign, 2048), (public, 2048)),
        masks=(
            LunMask((own,), (guest_initiator("G1"),)),
            LunMask((foreign,), (guest_initiator("G2"),)),
            LunMask((public,), ("*",)),
        ),
        guest_luns={"G1": frozenset({own}), "G2": frozenset({foreign})},
    )
    config.save(folder / "array.json", array)
    async with running_array(folder, "--config", str(folder / "array.json"), "--port=0") as ready:
        address = HostPort(ports.LOOPBACK, ready.ports["grpc"])
        guests = GuestNetworkConfig(initiators=("G1",), array=address, paths=(PathName("A"), PathName("B")))
        targets = {"A": "10.0.2.4:3260", "B": "10.0.2.5:3260", "machine": f"10.0.2.2:{ready.ports['iscsi']}"}
        local = dict(zip(targets, ports.free(len(targets)), strict=True))
        # QEMU's user-mode network is the guest's TCP stack.
        stack = "user,id=stack,restrict=on,ipv6=off,host=10.0.2.15,dhcpstart=10.0.2.100"
        stack += "".join(f",hostfwd=tcp:127.0.0.1:{local[name]}-{target}" for name, target in targets.items())
        arguments = ["-machine", "none", "-netdev", stack]
        arguments += ["-netdev", "hubport,id=a,hubid=0,netdev=stack", "-netdev", "hubport,id=b,hubid=0,netdev=net"]
        local["direct"] = ready.ports["iscsi"]
        async with network_bench(guests) as bench, qemu_on(bench.announce("G1", 1), *arguments):
            yield {name: f"iscsi://127.0.0.1:{port}" for name, port in local.items()}


@pytest.mark.needs("iscsi-ls")
async def test_guest_discovers_a_portal_per_path_and_reaches_only_its_own_lun(tmp_path: Path) -> None:
    async with iscsi_guest(tmp_path) as urls:
        found = (await run("iscsi-ls", urls["A"])).split()
        assert set(found) == {f"Target:{TARGET_NAME}", "Portal:10.0.2.4:3260,1", "Portal:10.0.2.5:3260,2"}
        for path in "AB":
            assert "Total size:1048576" in await run("iscsi-readcapacity16", f"{urls[path]}/{TARGET_NAME}/5")
        as_other = ("iscsi-readcapacity16", "-i", guest_initiator("G2"))
        for lun in (6, 7):
            with pytest.raises(AssertionError, match="LOGICAL_UNIT_NOT_SUPPORTED"):
                await run(*as_other, f"{urls['A']}/{TARGET_NAME}/{lun}")
        with pytest.raises(AssertionError, match="Authentication failure"):
            await run(*as_other, f"{urls['direct']}/{TARGET_NAME}/6")

        reader, writer = await asyncio.open_connection(*urls["machine"].removeprefix("iscsi://").split(":"))
        with contextlib.closing(writer), contextlib.suppress(ConnectionResetError):
            writer.write(bytes(48))  # a portal would answer this with a refusal
            assert await reader.read() == b""
