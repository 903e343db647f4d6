"""Fencing of a frozen owner on real processes, verified with the array's journal."""

import itertools
from pathlib import Path

import pytest

from model.cluster.definition import initiator_name
from model.cluster.vocabulary import PathName
from model.history.invariants import one_writer
from model.lab.lab import Lab
from model.storage.isid import isid_of
from model.storage.scsi import Transport
from model.values import replace
from orchestrator.clients.probe import Probe
from orchestrator.clients.stale_clients import LateWriter
from orchestrator.demos import lab_files
from orchestrator.driver.state import LabDir
from orchestrator.launch import launcher
from orchestrator.launch.launcher import StartOptions
from orchestrator.observe.observer import Observer
from orchestrator.observe.tables.array_status import accepted, conflicts, executed, writes
from orchestrator.operate.faults import injection
from san.scsi.operations import port_of

pytestmark = pytest.mark.system

FREEZES = 3
WAIT_S = 30.0
LUN = 2
PATH = PathName("A")


def lab(*transports: Transport) -> Lab:
    """Return the demo lab, assigning `transports` to its hosts in rotation."""
    plain = lab_files.read(lab_files.HOST_CLUSTER)
    kinds = itertools.cycle(transports)
    return replace(plain, nodes=tuple(replace(node, transports=(next(kinds),)) for node in plain.nodes))


@pytest.mark.conforms("case-20")
@pytest.mark.parametrize("transports", [(Transport.FC,), (Transport.ISCSI, Transport.FC)], ids=["fc", "iscsi-and-fc"])
async def test_a_resumed_owner_never_gets_a_write_accepted(tmp_path: Path, transports: tuple[Transport, ...]) -> None:
    """This holds with requests queued in its sockets, and also when the hosts use different transports."""
    refused = 0
    async with (
        launcher.tied(lab(*transports), LabDir(tmp_path / "FROZEN"), StartOptions(tied=True)) as driver,
        Observer(driver) as observer,
    ):
        snapshot = await observer.until_healthy(WAIT_S)
        async with Probe((await driver.addresses()).vms) as probe:
            for _ in range(FREEZES):
                group = snapshot.group("D1")
                assert group is not None
                name = snapshot.node_name(group.owner)
                served = {vm.group: vm.address for reply in snapshot.replies.values() for vm in reply.runs}
                async with LateWriter(served["D1"]) as late:
                    await late.warm()
                    await injection.freeze(driver, name)
                    await observer.until_online_after("D1", group.fencing_token, WAIT_S)
                    mark = max(row.sequence for row in await observer.journal())
                    await late.replay_writes()
                    await injection.thaw(driver, name)
                    snapshot = await observer.until_healthy(WAIT_S)
                    assert await late.acknowledged() == 0, "the old owner should not acknowledge a late write"
                wanted = writes(await observer.journal(mark + 1), LUN, initiator_name(name))
                assert accepted(wanted) == [], "the array should execute no write of the resumed owner"
                refused += len(conflicts(wanted))
                over_iscsi = name != "HyperV-2" and Transport.ISCSI in transports
                assert {row.nexus.port for row in wanted} <= {port_of(isid_of(PATH), 1) if over_iscsi else PATH}
            await probe.pause()
            verdict = await probe.verify("D1")
        assert verdict.problems == ()
        assert verdict.acknowledged > 0
        assert one_writer(executed(await observer.journal()), {driver.definition.groups[0].disk.lun: "D1"}) == []
    assert refused > 0, "at least one late write should get RESERVATION CONFLICT"
