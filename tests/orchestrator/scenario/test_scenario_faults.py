"""The fault injector for real labs, tested against a fake driver."""

import asyncio
from collections.abc import Callable
from typing import cast

import pytest

from hvcluster.v1 import node_pb2
from model import operations as op
from model.cluster.vocabulary import (
    NodeId,
)
from model.errors import Exit, Failure
from model.lab.scenario_file import parse
from model.links.table import LinkKind
from model.scenario.actions import Submit
from model.scenario.faults import (
    CutLinks,
    DegradeLinks,
    Fault,
    FreezeProcess,
    HealLinks,
    KillProcess,
    PartitionNodes,
    RepairAll,
    StartProcess,
    ThawProcess,
    target_of,
)
from model.scenario.replies import RequestReply
from model.status.view import (
    View,
)
from model.storage.scsi import Transport
from orchestrator.driver.driver import Driver, LabMember, StartMode
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.requests import OutgoingRequest
from orchestrator.scenario.injector import LabFaultInjector
from orchestrator.scenario.lab import lab_for, require_real
from runtime.process.link_store import LinkStore
from runtime.rpc import operation_codec
from tests.orchestrator.driver.fake_links import FakeLinks

LAB = 'why = "a test"\n[lab]\nnodes = 4\npaths = 2\n'
ONE, TWO, THREE, FOUR = (f"HyperV-{number}" for number in (1, 2, 3, 4))


class FakeLab(FakeLinks):
    """A four-node lab in which node 1 leads and node 2 holds the witness."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(lab_for(parse("x", LAB + "[[step]]\nwait_s = 1\n")).definition("x"), monkeypatch)
        self.states = {node.name: ProcessState.RUNNING for node in self.definition.nodes}
        self.states |= {"san": ProcessState.RUNNING, "bus-A": ProcessState.RUNNING}
        self.driver = self  # it is also its own observer

    async def members(self) -> tuple[LabMember, ...]:
        ids = {node.name: node.id for node in self.definition.nodes}
        return tuple(
            LabMember(name, ProcessRole.NODE if name in ids else ProcessRole.SAN, life, ids.get(name, NodeId(0)))
            for name, life in self.states.items()
        )

    async def kill(self, name: str) -> None:
        assert self.states[name] is not ProcessState.DEAD
        self.states[name] = ProcessState.DEAD

    async def start(self, name: str, how: StartMode = StartMode.NORMAL) -> None:
        assert self.states[name] is ProcessState.DEAD
        self.states[name] = ProcessState.RUNNING

    async def freeze(self, name: str) -> None:
        self.states[name] = ProcessState.FROZEN

    async def thaw(self, name: str) -> None:
        self.states[name] = ProcessState.RUNNING

    async def poll_all(self) -> Snapshot:
        answers = {
            node.id: View(node.id, leader=NodeId(1), witness_held_here=node.id == 2)
            for node in self.definition.nodes
            if self.states[node.name] is ProcessState.RUNNING
        }
        return Snapshot(self.definition, answers, await self.members(), None)

    poll = poll_all

    async def until(self, condition: Callable[[Snapshot], bool], what: str, timeout_s: float) -> Snapshot:
        snapshot = await self.poll_all()
        assert condition(snapshot), f"nothing changes while it waits for {what}"
        return snapshot


@pytest.fixture
def lab(monkeypatch: pytest.MonkeyPatch) -> FakeLab:
    return FakeLab(monkeypatch)


def injector(lab: FakeLab, output: list[str] | None = None) -> LabFaultInjector:
    return LabFaultInjector(cast("Driver", lab), cast("Observer", lab), (output if output is not None else []).append)


@pytest.mark.parametrize(
    ("side", "nodes"),
    [
        (["holder of the witness", "a follower"], {ONE, TWO}),
        (["a follower", "a follower"], {ONE, TWO}),
        (["HyperV-3", "a follower"], {TWO, THREE}),
        (["leader", "a follower", "a follower"], {ONE, TWO, THREE}),
        (["a follower"], {TWO}),
    ],
)
async def test_partition_side_has_one_distinct_node_per_target(lab: FakeLab, side: list[str], nodes: set[str]) -> None:
    await injector(lab).inject(PartitionNodes(side=tuple(side)))
    assert {name for name in lab.states if lab.faults_at(name)} == nodes


async def test_unfilled_role_is_reported(lab: FakeLab) -> None:
    with pytest.raises(Failure, match="no node is currently 'owner of D1'"):
        await injector(lab).inject(KillProcess("owner of D1"))


@pytest.mark.parametrize(
    "fault", [KillProcess(ONE, at_effect=7), KillProcess("san", at_effect=7), KillProcess("san", lose_cache=True)]
)
async def test_crash_faults_kill_the_process_and_are_idempotent(lab: FakeLab, fault: Fault) -> None:
    faults = injector(lab)
    for _ in range(2):
        await faults.inject(fault)
    assert lab.states[target_of(fault)] is ProcessState.DEAD


async def test_cut_keeps_its_link_direction_and_side(lab: FakeLab) -> None:
    faults = injector(lab)
    await faults.inject(CutLinks(ONE, ("bus:A",), "out"))
    await faults.inject(CutLinks(ONE, ("array:B",), "in"))
    await faults.inject(CutLinks.of(ONE, LinkKind.PEERS, ONE, FOUR))
    assert lab.faults_at(ONE) == {"bus:A cut (out)", "array:B cut (in)", "peers:HyperV-4 cut"}


async def test_healing_a_node_removes_peer_cuts_at_both_ends(lab: FakeLab) -> None:
    faults = injector(lab)
    await faults.inject(CutLinks(ONE, ("peers",), "out"))
    await faults.inject(CutLinks(ONE, ("bus",)))
    await faults.inject(CutLinks.of(TWO, LinkKind.PEERS, THREE))
    await faults.inject(HealLinks(THREE))
    assert lab.faults_at(ONE) == {"peers:HyperV-2 peers:HyperV-4 cut (out)", "bus cut"}
    assert lab.faults_at(TWO) == set()
    await faults.inject(HealLinks())
    assert not any(map(lab.faults_at, lab.states))


async def test_node_gets_missed_changes_after_start_or_thaw(lab: FakeLab) -> None:
    faults = injector(lab)
    await faults.inject(CutLinks(ONE, ("bus",)))
    await faults.inject(KillProcess(ONE))
    await faults.inject(DegradeLinks(ONE, ("peers",), "in", loss="25%"))
    await faults.inject(FreezeProcess(TWO))
    await faults.inject(CutLinks(TWO, ("array",)))
    assert lab.faults_at(TWO) == set()
    await faults.inject(StartProcess(ONE))
    await faults.inject(ThawProcess(TWO))
    assert lab.faults_at(ONE) == {"bus cut", "peers loss 25% (in)"}
    assert lab.faults_at(TWO) == {"array cut"}
    await faults.inject(FreezeProcess(TWO))
    await faults.inject(HealLinks())
    await faults.inject(ThawProcess(TWO))
    assert lab.faults_at(TWO) == set()


async def test_impairment_replaces_the_earlier_one_and_follows_the_time_scale(lab: FakeLab) -> None:
    faults = injector(lab)
    await faults.inject(DegradeLinks(links=("array",), loss="30%"))
    await faults.inject(DegradeLinks("leader", ("array:B",), delay="500ms"))
    delay_ms = 500 * lab.definition.properties.time_scale
    assert lab.faults_at(ONE) == {"array:A loss 30% (each way)", f"array:B delay {delay_ms:g} ms (each way)"}
    assert lab.faults_at(FOUR) == {"array loss 30% (each way)"}


async def test_simultaneous_changes_and_those_of_earlier_commands_are_kept(lab: FakeLab) -> None:
    await injector(lab).inject(CutLinks(ONE, ("bus",)))
    lab.link_store = LinkStore()
    await asyncio.gather(*(injector(lab).inject(CutLinks(name, ("bus",))) for name in (TWO, THREE, FOUR)))
    assert [lab.faults_at(name) for name in (ONE, TWO, THREE, FOUR)] == [{"bus cut"}] * 4


async def test_repair_heals_links_and_restores_all_processes(lab: FakeLab) -> None:
    faults = injector(lab)
    for fault in (
        CutLinks(FOUR, ("peers",)),
        DegradeLinks(links=("peers",), duplicate="50%"),
        KillProcess(ONE),
        FreezeProcess(THREE),
        KillProcess("san"),
        KillProcess("bus-A"),
    ):
        await faults.inject(fault)
    await faults.inject(RepairAll())
    assert set(lab.states.values()) == {ProcessState.RUNNING}
    assert not any(map(lab.faults_at, lab.states))
    await faults.end()


async def test_request_goes_to_via_node_and_refusal_is_reported(lab: FakeLab, monkeypatch: pytest.MonkeyPatch) -> None:
    output: list[str] = []
    sent: list[tuple[op.Operation, NodeId]] = []

    async def refuse(request: OutgoingRequest, node: NodeId, name: str, timeout_s: float) -> node_pb2.OperatorReply:
        sent.append((operation_codec.from_proto(request._message.operation), node))
        return node_pb2.OperatorReply(code="busy", text="not now")

    monkeypatch.setattr(OutgoingRequest, "_call", refuse)
    faults = injector(lab, output)
    await faults.inject(Submit(op.Move("D1"), via="holder of the witness"))
    await faults.inject(Submit(op.Pause("leader")))
    await faults.inject(Submit(op.Resume(THREE), via=FOUR))
    for _ in range(3):
        await asyncio.sleep(0)  # let the background requests run
    assert sent == [(op.Move("D1"), 2), (op.Pause(ONE), 1), (op.Resume(THREE), 4)]
    assert output.count("request was refused with the code 'busy' (not now)") == 3
    assert faults.last_reply() == RequestReply("busy", "not now")
    await faults.end()


def test_simulator_only_features_are_all_reported_before_start() -> None:
    step = '[[step]]\ndo = "drift"\ntarget = "HyperV-1"\nfraction = 0.001\n'
    slow = '[[step]]\ndo = "slow_off"\ntarget = "HyperV-1"\ndelay_s = 1\n'
    with pytest.raises(Failure) as raised:
        require_real(parse("a.toml", LAB + step + slow), parse("b.toml", LAB.replace("2", "0") + step))
    assert raised.value.status is Exit.USAGE
    for text in (
        "a: step 1: `drift`: all processes",
        "a: step 2: `slow_off`",
        "b: [lab]: `paths` is 0",
        "hvc sim run",
    ):
        assert text in str(raised.value)


def test_guest_cluster_gets_own_iscsi_disks_and_rejects_orchestrator_kill() -> None:
    guests = 'why = "a test"\n[lab]\nguests = 2\nguest_roles = ["Orders"]\n[[step]]\ndo = "orchestrator_kill"\n'
    scenario = parse("x", guests)
    lab = lab_for(scenario)
    (inside,) = lab.nested
    assert [node.name for node in inside.nodes] == ["G1", "G2"]
    assert {inside.transport(node, 0) for node in inside.nodes} == {Transport.ISCSI}
    assert not {lun.id for lun in lab.luns} & {lun.id for lun in inside.luns}
    with pytest.raises(Failure, match="a lab with guests") as caught:
        require_real(scenario)
    assert caught.value.status is Exit.USAGE
