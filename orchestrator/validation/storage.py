"""The storage validation tests: send the SCSI commands that a cluster relies on, and check each status.

Each test starts and ends with a scratch disk that has no registrations. It reports one line per command. A line fails
if the status differs from the one that the SCSI standard requires.
"""

import asyncio
import time
from collections.abc import Iterable

from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.storage.scsi import (
    Keys,
    PersistentReserveIn,
    PersistentReserveOut,
    Read,
    Reservation,
    ReservationType,
    ReserveIn,
    ReserveOut,
    Result,
    Status,
    Write,
)

from .report import ReportLine, failed, ok, warning
from .scratch_disks import NodeInitiator, Scratch

TYPE = ReservationType.WRITE_EXCLUSIVE_REGISTRANTS_ONLY
SLOW_MS = 500.0
"""The latency above which clients notice a delay. The array normally replies in a few milliseconds."""
ROUNDS = 16


class DiskTester:
    """Sends commands to one disk and collects a report line for each."""

    def __init__(self, lun: LunId) -> None:
        self.lun = lun
        self.lines: list[ReportLine] = []

    def check(self, what: str, result: Result, expected: Status = Status.GOOD) -> bool:
        """Report a command's status. Return True if it is the expected one."""
        good = result.status is expected
        sense = f" ({result.sense})" if result.sense is not None else ""
        text = f"{what}: {_status_text(result.status)}{sense}"
        self.lines.append(ok(text) if good else failed(f"{text}; expected {_status_text(expected)}"))
        return good

    def same(self, what: str, found: object, expected: object) -> bool:
        """Report whether a value that was read is the expected one."""
        good = found == expected
        self.lines.append(ok(what) if good else failed(f"{what}: no, found {_short(found)}"))
        return good

    async def register(self, host: NodeInitiator) -> None:
        """Register the host's key on every path."""
        for session, result in zip(host.sessions, await host.register(self.lun), strict=True):
            self.check(f"register key {host.key:016x} from {host.name}, path {session.port}", result)

    async def reserve(self, host: NodeInitiator, expected: Status = Status.GOOD) -> None:
        """Reserve the disk with the cluster's reservation type."""
        result = await host.do(self.lun, PersistentReserveOut(ReserveOut.RESERVE, host.key, type=TYPE))
        self.check(f"reserve (Write Exclusive, Registrants Only) from {host.name}", result, expected)

    async def preempt(self, host: NodeInitiator, victim: NodeInitiator, expected: Status = Status.GOOD) -> None:
        """Preempt the key of `victim`."""
        action = PersistentReserveOut(ReserveOut.PREEMPT, host.key, victim.key, TYPE)
        result = await host.do(self.lun, action)
        self.check(f"preempt the key of {victim.name} from {host.name}", result, expected)

    async def write(self, host: NodeInitiator, mark: int, expected: Status = Status.GOOD) -> None:
        """Write a block filled with the byte `mark`."""
        result = await host.do(self.lun, Write(1, bytes([mark]) * BLOCK_BYTES))
        self.check(f"write a block from {host.name}", result, expected)

    async def read(self, host: NodeInitiator, mark: int) -> None:
        """Read the block, and check that it is filled with `mark`."""
        result = await host.do(self.lun, Read(1, 1))
        if self.check(f"read the block from {host.name}", result):
            self.same("the block contains the data that was written", result.payload, bytes([mark]) * BLOCK_BYTES)

    async def holder(self, host: NodeInitiator, expected: NodeInitiator | None) -> None:
        """Read the reservation from `host`, and check its holder."""
        result = await host.do(self.lun, PersistentReserveIn(ReserveIn.READ_RESERVATION))
        held = result.payload
        if not isinstance(held, Reservation):
            self.check(f"read the reservation from {host.name}", result)
            return
        holder = "not reserved" if expected is None else f"held by {expected.name}"
        self.same(
            f"read the reservation from {host.name}: {holder}",
            (held.key, held.type),
            (None, None) if expected is None else (expected.key, TYPE),
        )

    async def keys(self, host: NodeInitiator, expected: Iterable[NodeInitiator]) -> None:
        """Read the registered keys from `host`, and check that they belong to the expected hosts."""
        result = await host.do(self.lun, PersistentReserveIn(ReserveIn.READ_KEYS))
        hosts = list(expected)
        if not isinstance(result.payload, Keys):
            self.check(f"read the keys from {host.name}", result)
            return
        names = f"{', '.join(host.name for host in hosts)} on every path" if hosts else "none"
        keys = sorted(host.key for host in hosts for _ in host.sessions)
        self.same(f"read the keys from {host.name}: {names}", sorted(result.payload.keys), keys)

    async def clear(self, hosts: Iterable[NodeInitiator]) -> None:
        """Remove the reservation and all registrations."""
        first, *_ = hosts
        await first.register(self.lun)
        result = await first.do(self.lun, PersistentReserveOut(ReserveOut.CLEAR, first.key))
        self.check(f"clear from {first.name}", result)


def _short(found: object) -> str:
    """Format a value for a report line. Only the first bytes of a block are shown."""
    return f"a block starting with {found[:8].hex()}" if isinstance(found, bytes) else repr(found)


def _status_text(status: Status) -> str:
    return status.name.replace("_", " ") if status is not Status.UNKNOWN else "no response"


async def reservation(disks: Scratch) -> list[ReportLine]:
    """Validate SCSI-3 Persistent Reservation: register, reserve, read, conflicting writes, preempt, release, clear."""
    tester = DiskTester(disks.luns[0])
    hosts = disks.hosts
    one, two = hosts[0], hosts[1]
    for host in hosts:
        await tester.register(host)
    await tester.keys(one, hosts)
    await tester.reserve(one)
    await tester.holder(two, one)
    await tester.write(two, 0x22)
    await tester.reserve(two, Status.RESERVATION_CONFLICT)
    for result in await two.register(tester.lun, 0):
        tester.check(f"unregister {two.name}", result)
    await tester.write(two, 0x23, Status.RESERVATION_CONFLICT)
    await tester.read(two, 0x22)
    await tester.register(two)
    await tester.preempt(two, one)
    await tester.holder(one, two)
    await tester.keys(two, [host for host in hosts if host is not one])
    await tester.write(one, 0x11, Status.RESERVATION_CONFLICT)
    await tester.preempt(two, one, Status.RESERVATION_CONFLICT)
    await tester.write(two, 0x24)
    release = await two.do(tester.lun, PersistentReserveOut(ReserveOut.RELEASE, two.key, type=TYPE))
    tester.check(f"release from {two.name}", release)
    await tester.holder(one, None)
    await tester.clear([two])
    await tester.keys(one, [])
    return tester.lines


async def arbitration(disks: Scratch) -> list[ReportLine]:
    """Validate Disk Arbitration: each host can take the disk and defend it against the others."""
    tester = DiskTester(disks.luns[0])
    for owner in disks.hosts:
        await tester.register(owner)
        await tester.reserve(owner)
        for other in disks.hosts:
            if other is owner:
                continue
            await tester.register(other)
            await tester.reserve(other, Status.RESERVATION_CONFLICT)
            await tester.preempt(owner, other)
            await tester.preempt(other, owner, Status.RESERVATION_CONFLICT)
        await tester.holder(owner, owner)
        await tester.clear([owner])
    return tester.lines


async def multiple(disks: Scratch) -> list[ReportLine]:
    """Validate Multiple Arbitration: when all hosts reserve or preempt concurrently, exactly one wins."""
    tester = DiskTester(disks.luns[0])
    hosts = disks.hosts
    for host in hosts:
        await tester.register(host)
    action = [PersistentReserveOut(ReserveOut.RESERVE, host.key, type=TYPE) for host in hosts]
    first = await asyncio.gather(*(h.do(tester.lun, command) for h, command in zip(hosts, action, strict=True)))
    won = _winners(tester, "reserve", hosts, first)
    if len(won) == 1:
        owner = won[0]
        others = [host for host in hosts if host is not owner]
        preempts = [PersistentReserveOut(ReserveOut.PREEMPT, h.key, owner.key, TYPE) for h in others]
        second = await asyncio.gather(*(h.do(tester.lun, command) for h, command in zip(others, preempts, strict=True)))
        _winners(tester, f"preempt {owner.name}", others, second)
    await tester.clear([hosts[0]])
    return tester.lines


def _winners(
    tester: DiskTester, what: str, hosts: Iterable[NodeInitiator], results: Iterable[Result]
) -> list[NodeInitiator]:
    won = []
    for host, result in zip(hosts, results, strict=True):
        tester.lines.append(ok(f"concurrent {what} from {host.name}: {_status_text(result.status)}"))
        if result.status is Status.GOOD:
            won.append(host)
        elif result.status is not Status.RESERVATION_CONFLICT:
            tester.check(f"{what} from {host.name}", result, Status.RESERVATION_CONFLICT)
    tester.same(f"exactly one host could {what}", len(won), 1)
    return won


async def failover(disks: Scratch) -> list[ReportLine]:
    """Validate Disk Failover: each new owner reads the previous owner's data, and the previous owner is fenced."""
    return (await _round(disks, disks.luns[0])).lines


async def simultaneous(disks: Scratch) -> list[ReportLine]:
    """Validate Simultaneous Failover: run the failover test on several disks concurrently."""
    rounds = await asyncio.gather(*(_round(disks, lun) for lun in disks.luns))
    return [
        ReportLine(f"LUN {lun_round.lun}: {line.text}", line.outcome)
        for lun_round in rounds
        for line in lun_round.lines
    ]


async def _round(disks: Scratch, lun: LunId) -> DiskTester:
    tester = DiskTester(lun)
    hosts = disks.hosts
    await tester.register(hosts[0])
    await tester.reserve(hosts[0])
    for at, owner in enumerate(hosts):
        following = hosts[(at + 1) % len(hosts)]
        await tester.write(owner, at + 1)
        await tester.register(following)
        await tester.preempt(following, owner)
        await tester.read(following, at + 1)
        await tester.write(owner, 0xEE, Status.RESERVATION_CONFLICT)
        await tester.read(following, at + 1)
    await tester.clear([hosts[0]])
    return tester


async def latency(disks: Scratch) -> list[ReportLine]:
    """Validate Disk Access Latency: write and read single blocks, and warn if a command takes more than SLOW_MS."""
    lines = []
    for host in disks.hosts:
        worst_ms = 0.0
        for at in range(ROUNDS):
            for command in (Write(at, bytes(BLOCK_BYTES)), Read(at, 1)):
                began = time.monotonic()
                result = await host.do(disks.luns[0], command)
                worst_ms = max(worst_ms, (time.monotonic() - began) * 1000)
                if result.status is not Status.GOOD:
                    lines.append(failed(f"{host.name}: block {at}: {_status_text(result.status)}"))
        text = f"{host.name}: wrote and read {ROUNDS} blocks, maximum latency {worst_ms:.1f} ms"
        lines.append(ok(text) if worst_ms <= SLOW_MS else warning(f"{text}, more than {SLOW_MS:.0f} ms"))
    return lines
