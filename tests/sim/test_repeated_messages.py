"""Repeated messages must not add to the load of a leader that is already late."""

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise

import pytest

from model import operations as op
from model.cluster.vocabulary import US_PER_S, Instant, NodeId
from model.history.facts import FactKind
from model.scenario.faults import DegradeLinks
from node.core.interface.commands import Command, ReportGroup
from node.core.interface.disk_commands import ReportDisks
from node.core.interface.messages import GroupReport, Message, PreVote
from node.core.interface.outbox import Outbox
from node.core.raft.replication import Replication
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import leader, owners, requested, running, since, wait
from tests.sim.slow_links import degrade
from tools.bench.limit import definition_of


def test_start_of_100_vms_with_slow_replication_logs_each_report_once(monkeypatch: pytest.MonkeyPatch) -> None:
    proposed: Counter[Command] = Counter()
    propose = Replication.propose

    def counting(self: Replication, commands: Sequence[Command]) -> int:
        proposed.update(command for command in commands if isinstance(command, ReportGroup | ReportDisks))
        return propose(self, commands)

    monkeypatch.setattr(Replication, "propose", counting)
    world = CheckedWorld(definition_of(8, 100), 1)
    world.start()
    while not since(world, 0, FactKind.LEADER_ELECTED):
        assert world.now < 30 * US_PER_S
        wait(world, 0.001)
    degrade(world, DegradeLinks("", ("peers",), "out", delay="1500ms"))
    wait(world, 60)

    assert len(owners(world)) == 100
    assert len(since(world, 0, FactKind.LEADER_ELECTED)) == 1
    assert Counter(type(command) for command in proposed.elements()) == {ReportGroup: 100, ReportDisks: 100}


def test_lost_report_backs_off_and_goes_to_a_new_leader_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    sent: list[tuple[Instant, NodeId]] = []
    send = Outbox.send
    world = running(Plan(3, 1, profile="ws2012r2"))

    def losing(self: Outbox, to: NodeId, message: Message) -> None:
        if isinstance(message, GroupReport):
            sent.append((world.now, to))
        else:
            send(self, to, message)

    monkeypatch.setattr(Outbox, "send", losing)
    leader(world).deliver(requested(op.Move("D1", "HyperV-2")))  # HyperV-3 leads, and then HyperV-1
    wait(world, 40)
    waits_s = [round((later - earlier) / US_PER_S) for (earlier, _), (later, _) in pairwise(sent)]
    assert waits_s[0] <= 3
    assert waits_s[-2:] == [8, 8]

    old = leader(world)
    killed_at = world.now
    old.kill()
    wait(world, 20)
    (elected,) = since(world, killed_at, FactKind.LEADER_ELECTED)
    first_at = next(at for at, to in sent if to != old.node)
    assert first_at - elected.at <= 1.1 * US_PER_S


def test_unanswered_pre_votes_of_eight_nodes_back_off(monkeypatch: pytest.MonkeyPatch) -> None:
    sent: list[Instant] = []
    world = CheckedWorld(Plan(8, 0).definition(), 1)

    def losing(self: Outbox, to: NodeId, message: Message) -> None:
        if isinstance(message, PreVote) and (self._node, to) == (1, 2):
            sent.append(world.now)

    monkeypatch.setattr(Outbox, "send", losing)
    world.start()
    wait(world, 20)
    assert [round((later - earlier) / US_PER_S, 1) for earlier, later in pairwise(sent[:5])] == [0.5, 1, 2, 2]
