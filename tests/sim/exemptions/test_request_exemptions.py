"""Which oddities of the database and of requests pass, and which do not."""

from model import operations as op
from model.cluster.policy import AffinityRule, RuleKind
from model.values import replace
from node.core.database.database import Database
from node.core.interface.commands import Batch, Command, PutRule, SetDesired
from node.core.interface.effects import Reply
from node.core.interface.messages import Entry, Forwarded
from node.core.interface.requests import Outcome, RecordRequest, Request
from node.core.quorum.force_quorum import Start
from sim.checkers.exemptions import Exemption
from sim.checkers.identities import IdentityChecker
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.exemptions.sides import excused, leaders_database, reported, started
from tests.sim.lab import leader, requested, wait

LAB = Plan(nodes=1, vms=1).definition()
DONE = Outcome(ok=True, code="ok", text="done")
NEXT_INDEX = 1_000


def commit(world: CheckedWorld, command: Command) -> None:
    """Show an entry to the checker of requests alone."""
    term = leader(world).core.state.term
    world.checker.requests.committed(world.checker._raft._histories.of(term), Entry(NEXT_INDEX, term, command))


def send(world: CheckedWorld, request: str) -> None:
    world.checker.requests.sent(leader(world).node, 1, Request(op.Online("D1"), request))


def answer(world: CheckedWorld, request: str, text: str) -> None:
    send(world, request)
    world.checker.replied(leader(world), Reply(ticket=1, ok=True, code="ok", text=text))


def rule(name: str) -> AffinityRule:
    return AffinityRule(name, RuleKind.SAME_NODE, ("D1",))


def test_database_may_keep_only_the_inconsistencies_of_its_lab() -> None:
    world = started(replace(LAB, rules=(rule("old"), rule("OLD"))))
    with excused(world, Exemption.INCONSISTENT_LAB):
        commit(world, PutRule(rule("new")))
    with reported(world, "two rules are named 'new'"):
        commit(world, PutRule(rule("NEW")))


def test_result_may_lack_its_record_only_once_that_record_is_discarded() -> None:
    world = started(LAB)
    send(world, "first")
    commit(world, RecordRequest("first", NEXT_INDEX, DONE))
    leaders_database(world).requests.discarded = NEXT_INDEX - 1
    with reported(world, "without a record"):
        world.checker.requests.answered(leader(world), Forwarded("first", DONE))
    leaders_database(world).requests.discarded = NEXT_INDEX
    with excused(world, Exemption.RECORD_DISCARDED):
        world.checker.requests.answered(leader(world), Forwarded("first", DONE))


def test_request_may_have_two_results_only_if_quorum_was_forced_after_it_was_sent() -> None:
    world = started(LAB)
    answer(world, "before", "one result")
    machine = leader(world)
    machine.kill()
    machine.start(Start.FORCED)
    wait(world, 10)
    with excused(world, Exemption.RESULT_ACROSS_EPOCHS):
        answer(world, "before", "another result")
    answer(world, "after", "one result")
    with reported(world, "two results"):
        answer(world, "after", "another result")


def test_command_may_have_no_effect_only_while_its_request_waits() -> None:
    world = started(LAB)
    with excused(world, Exemption.ALREADY_WANTED):
        leader(world).deliver(requested(op.Offline("D1"), ticket=1))
        leader(world).deliver(requested(op.Offline("D1"), ticket=2))
    with reported(world, "without effect"):
        commit(world, Batch((SetDesired("D1", online=False), RecordRequest("late", NEXT_INDEX, DONE))))


def test_removed_vm_may_return_only_with_a_new_force_epoch() -> None:
    world = CheckedWorld(LAB, seed=1)
    with_vm = Database.created(LAB).image()
    checker = IdentityChecker(world)
    checker.follow(Database(with_vm))
    checker.follow(Database(replace(with_vm, groups=())))
    with reported(world, "id of a removed object"):
        checker.follow(Database(with_vm))
    with excused(world, Exemption.RESTORED_IDENTITY):
        checker.follow(Database(replace(with_vm, epoch=1)))
