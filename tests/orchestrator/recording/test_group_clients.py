"""A client stays with its VM, even if another VM has taken its address and the recorder has not noticed yet."""

import contextlib
from typing import cast
from unittest.mock import Mock

from model.cluster.definition import Role, VirtualDisk
from model.cluster.resources import MISDIRECTED
from model.cluster.vocabulary import LunId
from model.values import replace
from orchestrator.clients.probe import Probe
from orchestrator.driver.driver import Address, Addresses
from orchestrator.observe.client_check import request_errors
from orchestrator.observe.snapshot import Snapshot
from orchestrator.recording.group_clients import GroupClients
from runs.recording.groups import ClientChoice
from runs.verdict.history import HistoryFile
from tests.node.vm.served_vm import FIRST, LUN, WAIT_S, Lab, San, lab, start_of

D1 = Role("D1", VirtualDisk(LUN))
SHOP = replace(D1, name="Shop", first_key=D1.key)
NEW_D1 = Role("D1", VirtualDisk(LunId(LUN + 1)), first_key="D1/77")


def snapshot_with(role: Role) -> Snapshot:
    return cast("Snapshot", Mock(definition=Mock(groups=(role,)), best=None))


async def started(node: Lab, role: Role) -> Address:
    node.host.start(replace(start_of(role.name, FIRST, role.disk.lun), group_key=role.key))
    host, _, port = (await node.online(role.name)).removeprefix("http://").partition(":")
    return Address(host, int(port))


async def test_client_does_not_write_to_the_vm_that_has_taken_its_name() -> None:
    with contextlib.closing(HistoryFile()) as history:
        async with lab(San(luns=2)) as node, Probe({}, 0.001, history=history) as probe:
            own = await started(node, SHOP)
            other = await started(node, NEW_D1)
            clients = GroupClients(probe, history, print, choice=ClientChoice(only=("D1",)), guest_nodes=())
            await clients.follow(snapshot_with(D1), Addresses(vms={"D1": own}))
            assert await probe.until_written("D1", 3, WAIT_S)

            await clients.follow(snapshot_with(D1), Addresses(vms={"D1": other}))
            stats = probe.stats["D1"]
            requests = stats.successes + stats.failures
            assert await probe.until(lambda: stats.successes + stats.failures >= requests + 3, WAIT_S)
            assert MISDIRECTED in stats.error

            await clients.follow(snapshot_with(SHOP), Addresses(vms={"Shop": own, "D1": other}))
            assert await probe.until_written("D1", 3, WAIT_S)
            await probe.pause()
            result = await probe.verify("D1")
            assert (result.problems, result.acknowledged) == ((), stats.acknowledged)


async def test_client_check_is_answered_only_by_the_vm_that_it_names() -> None:
    async with lab(San(luns=2)) as node:
        targets = {"D1": await started(node, NEW_D1)}
        assert await request_errors(targets, D1.key) == {"D1": MISDIRECTED}
        assert await request_errors(targets, NEW_D1.key) == {}
        assert await request_errors(targets) == {}
