"""A guest with its array, for the tests of what the guest serves."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field

import aiohttp

from model.cluster.vocabulary import OWN_LUN_ANCHOR, FencingToken, LunId, NodeId, PathName
from model.storage.layers import LayerTree
from model.storage.scsi import Command, Nexus, PersistentReserveOut, ReserveOut, Result, TestUnitReady
from node.core.interface.disk_tasks import FencedDisk
from node.core.interface.effects import StartVm
from node.vm.host import VmHost
from node.vm.interface import VmEnvironment
from san.core.interface import CreateLun, Unmask
from tests.san.core import array_driver

A, B = PathName("A"), PathName("B")
LUN = LunId(20)
LUN_BLOCKS = 4096
FIRST = FencingToken(1)
WAIT_S = 20.0


def start_of(
    vm: str, token: FencingToken, lun: LunId, boot_delay_us: int = 0, paths: tuple[PathName, ...] = (A, B)
) -> StartVm:
    """Return the start of a VM whose disk fills a LUN, and has that LUN's number as its id."""
    disk = FencedDisk(LayerTree.new(lun, lun, OWN_LUN_ANCHOR, 0, shared=False))
    return StartVm(vm, token, (disk,), boot_delay_us, tuple((lun, path, 1) for path in paths))


class San:
    """The array's core in memory, with a link that can hold commands back."""

    def __init__(self, luns: int = 1, blocks: int = LUN_BLOCKS) -> None:
        self.bench = array_driver.Bench()
        for number in range(luns):
            lun = LunId(LUN + number)
            assert self.bench.administer(CreateLun(1, lun, blocks)) is None
            for name in "ab":
                assert self.bench.administer(Unmask(2, lun, name)) is None
        self.held: list[Callable[[], None]] | None = None
        self.received = asyncio.Event()
        self.commands = 0

    def submit_of(self, name: str) -> Callable[[PathName, LunId, Command, Callable[[Result], None]], None]:
        """Return the `submit` function that the named node's initiator would give its VM host."""

        def submit(path: PathName, lun: LunId, command: Command, reply: Callable[[Result], None]) -> None:
            def execute() -> None:
                reply(self.bench.execute(Nexus(name, path), command, lun))

            self.commands += 1
            if self.held is not None:
                self.held.append(execute)
                self.received.set()
            else:
                asyncio.get_running_loop().call_soon(execute)

        return submit

    def hold(self) -> None:
        """Hold back further commands. `received` is set when the first one arrives."""
        self.held = []
        self.received.clear()

    def release(self) -> None:
        """Execute the held commands."""
        held, self.held = self.held or [], None
        for execute in held:
            execute()

    def take_over(self, name: str, lun: LunId = LUN) -> None:
        """Register, reserve and preempt as another node, as in a failover."""
        for nexus, key in ((Nexus("a", A), 1), (Nexus(name, A), 2)):
            ignore = ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY
            while self.bench.execute(nexus, TestUnitReady(), lun).status.name != "GOOD":
                pass
            command = PersistentReserveOut(ignore, service_key=key)
            assert self.bench.execute(nexus, command, lun).status.name == "GOOD"
        for action, service_key in ((ReserveOut.RESERVE, 0), (ReserveOut.PREEMPT, 1)):
            command = PersistentReserveOut(action, 2, service_key)
            assert self.bench.execute(Nexus(name, A), command, lun).status.name == "GOOD"


@dataclass
class Lab:
    """One node's VM host and the events it reported."""

    san: San
    host: VmHost
    started: dict[tuple[str, FencingToken], str] = field(default_factory=dict)
    stopped: list[tuple[str, FencingToken, str, str]] = field(default_factory=list)
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    async def until(self, ready: Callable[[], bool]) -> None:
        """Wait until the reported events satisfy `ready`."""
        async with asyncio.timeout(WAIT_S):
            while not ready():
                self.changed.clear()
                await self.changed.wait()

    async def online(self, vm: str = "D1", fencing_token: FencingToken = FIRST) -> str:
        """Wait until a VM is online and return its base URL."""
        await self.until(lambda: (vm, fencing_token) in self.started)
        return f"http://{self.started[(vm, fencing_token)]}"


@contextlib.asynccontextmanager
async def lab(san: San, name: str = "a", node: int = 1, disk_timeout_us: int = 60_000_000) -> AsyncIterator[Lab]:
    """Run a VM host for the node called `name`."""
    made: Lab

    def on_started(group: str, fencing_token: FencingToken, address: str) -> None:
        assert (group, fencing_token) not in made.started
        made.started[(group, fencing_token)] = address
        made.changed.set()

    def on_stopped(group: str, fencing_token: FencingToken, cause: str, reason: str) -> None:
        made.stopped.append((group, fencing_token, cause, reason))
        made.changed.set()

    placement = VmEnvironment(NodeId(node), f"HyperV-{node}")
    host = VmHost(
        placement,
        san.submit_of(name),
        on_started=on_started,
        on_stopped=on_stopped,
        disk_timeout_us=disk_timeout_us,
        on_frozen=lambda *_: None,
        on_paused=lambda *_: None,
        on_damage=lambda *_: None,
        on_disks=lambda *_: None,
    )
    made = Lab(san, host)
    try:
        yield made
    finally:
        san.held = None
        await host.close()


async def get(url: str) -> tuple[int, object]:
    """Return the status and JSON body of a GET."""
    async with aiohttp.ClientSession() as client, client.get(url) as reply:
        return reply.status, await reply.json()
