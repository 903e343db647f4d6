"""The simulator writes the history of a real run, and the verdict on it agrees with the checkers."""

import pytest

from model import operations as op
from model.cluster.policy import AffinityRule, RuleKind
from model.cluster.vocabulary import BLOCK_BYTES, US_PER_S, NodeId
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, FreezeProcess, HealLinks, KillProcess, StartProcess, ThawProcess
from model.storage.journal import lba_of
from model.values import replace
from runs.verdict import records as rec
from runs.verdict.availability import ACCOUNTED
from runs.verdict.check import FAILED, PASSED
from runs.verdict.judge import RunVerdict
from runs.verdict.writers import ONE_WRITER
from runs.verdict.writes import NO_LOSS
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan, disk_plan, random_plan
from sim.faults.run_seed import FaultPlayer, run_history, run_seed
from sim.faults.schedule import ScheduledAction
from sim.history.comparison import seed_recorder, seed_verdict
from sim.history.recorder import SimulatedRecorder
from sim.nested.labs import random_nested
from sim.nested.run_seed import run_nested
from sim.world.vm import Cables

SMALL = Plan(nodes=3, vms=2, minutes=2, requests_every_s=1, profile="ws2012r2")
FAILOVER: dict[int, Action] = {20: KillProcess("HyperV-1"), 45: StartProcess("HyperV-1")}


def schedule(actions: dict[int, Action]) -> list[ScheduledAction]:
    return [ScheduledAction(at_s * US_PER_S, action) for at_s, action in actions.items()]


def recorded(actions: dict[int, Action], seconds: int = 70) -> tuple[CheckedWorld, SimulatedRecorder]:
    world = CheckedWorld(SMALL.definition(), 1, append_every_us=US_PER_S)
    recorder = seed_recorder([world], 1)
    world.start()
    FaultPlayer(world, schedule(actions), recorder).until(seconds * US_PER_S)
    return world, recorder


def outcomes(verdict: RunVerdict) -> dict[str, object]:
    return {check.name: check.outcome for check in verdict.checks}


@pytest.mark.parametrize(
    "actions", [FAILOVER, {20: FreezeProcess("HyperV-1"), 45: ThawProcess("HyperV-1")}], ids=["kill", "freeze"]
)
def test_failover_passes_every_check_and_has_a_gap(actions: dict[int, Action]) -> None:
    _, recorder = recorded(actions)
    verdict = seed_verdict(recorder)
    assert verdict.outcome is PASSED, verdict.problems
    assert [failover.client for failover in verdict.timeline.failovers()] == ["D1"]
    assert [client for client, _ in verdict.timeline.gaps()] == ["D1"]


@pytest.mark.parametrize("soft", [False, True])
def test_move_accounts_for_the_outage_of_a_vm_that_an_affinity_rule_takes_along(soft: bool) -> None:
    definition = SMALL.definition()
    groups = tuple(replace(group, owner=NodeId(1), vm=replace(group.vm, active_mb=1024)) for group in definition.groups)
    rule = AffinityRule("Pair", RuleKind.SAME_NODE, ("D1", "D2"), soft=soft)
    world = CheckedWorld(replace(definition, groups=groups, rules=(rule,)), 1, append_every_us=US_PER_S)
    recorder = seed_recorder([world], 1)
    world.start()
    FaultPlayer(world, schedule({30: Submit(op.Move("D1", "HyperV-2", "quick"))}), recorder).until(90 * US_PER_S)
    verdict = seed_verdict(recorder)
    assert {client for client, gap in verdict.timeline.gaps() if gap.seconds > 15} == {"D1", "D2"}
    assert outcomes(verdict)[ACCOUNTED] is PASSED


def test_history_does_not_depend_on_the_real_clock() -> None:
    first, second = (recorded(FAILOVER, seconds=30)[1] for _ in range(2))
    seed_verdict(first)
    seed_verdict(second)
    assert list(first.history) == list(second.history)


def test_write_that_is_missing_from_the_disk_is_lost() -> None:
    world, recorder = recorded({}, seconds=30)
    vm = next(machine.vms["D1"] for machine in world.machines.values() if "D1" in machine.vms)
    (tree,) = vm.core.trees
    last = recorder.timeline.clients["D1"].sequence
    world.array.media[tree.lun].write(tree.base.data + lba_of(last), bytes(BLOCK_BYTES))
    verdict = seed_verdict(recorder)
    assert outcomes(verdict)[NO_LOSS] is FAILED
    assert verdict.read_backs["D1"].first_lost == last


@pytest.mark.parametrize("stop", [{}, {25: Submit(op.PowerVm("D1", "turn-off"))}], ids=["running", "off"])
def test_restore_discards_only_the_writes_after_its_checkpoint(stop: dict[int, Action]) -> None:
    _, recorder = recorded(
        {20: Submit(op.TakeCheckpoint("D1", "A")), **stop, 30: Submit(op.RestoreCheckpoint("D1", "A"))}
    )
    assert seed_verdict(recorder).read_backs["D1"].problems == ()
    (discarded,) = (record for record in recorder.history if isinstance(record, rec.WritesDiscarded))
    requests = (record for record in recorder.history if isinstance(record, rec.RequestEnded))
    assert discarded.after == max(one.sequence for one in requests if one.client == "D1" and one.at_s < 20)


def test_removed_vm_is_read_back_before_its_disk_is_erased() -> None:
    _, recorder = recorded({20: Submit(op.RemoveVm("D1", force=True))}, seconds=40)
    verdict = seed_verdict(recorder)
    assert verdict.timeline.removed == {"D1"}
    assert verdict.read_backs["D1"].acknowledged > 0
    assert {outcomes(verdict)[name] for name in (NO_LOSS, ONE_WRITER)} == {PASSED}


@pytest.mark.parametrize(
    ("seed", "minutes", "vm"),
    [
        (4500391, 1, "New1"),  # three partitions have forced quorum, and one that loses removes the VM
        (9100886, 3, "D1"),  # the removal is requested again before the winning partition has noticed it
    ],
)
def test_vm_that_the_losing_forced_partition_removes_is_read_back_before_its_disk_is_erased(
    seed: int, minutes: int, vm: str
) -> None:
    verdict = run_seed(random_plan(seed, Plan(minutes=minutes)), seed, with_verdict=True)
    assert verdict.broken == ""
    assert verdict.run_verdict is not None
    assert vm in verdict.run_verdict.timeline.removed
    assert verdict.run_verdict.read_backs[vm].acknowledged > 0


def test_older_epoch_that_reserves_a_free_lun_and_writes_nothing_is_no_second_writer() -> None:
    seed = 4600010  # two guest nodes have forced quorum, and their array loses its reservations
    verdict = run_nested(random_nested(seed, 1), seed, with_verdict=True).verdict
    assert verdict.broken == ""
    assert any("has already written to the disk" in fact.reason for fact in verdict.facts)


def test_volume_that_the_vms_of_a_seed_fill_accounts_for_their_pause() -> None:
    seed = 4704624  # the volumes have 48 KiB, and no operator fills one
    verdict = run_seed(random_plan(seed, Plan(minutes=1)), seed, with_verdict=True)
    assert verdict.broken == ""
    assert verdict.run_verdict is not None
    assert "Volume1 is full" in [fault.began.text for fault in verdict.run_verdict.timeline.faults.values()]


def test_removed_vm_that_still_runs_does_not_serve_the_client_of_a_new_vm_with_its_name() -> None:
    actions: dict[int, Action] = {
        20: CutLinks("HyperV-2", ("peers",)),
        21: Submit(op.RemoveVm("D2", force=True), via="HyperV-1"),
        22: Submit(op.AddVm("D2"), via="HyperV-1"),
        35: HealLinks("HyperV-2"),
    }
    _, recorder = recorded(actions, seconds=50)
    verdict = seed_verdict(recorder)
    assert outcomes(verdict)[NO_LOSS] is not FAILED
    assert verdict.read_backs["D2 (2)"].acknowledged > 0


def test_outage_after_the_recovery_from_a_fault_fails_a_seed_that_the_checkers_pass(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def carries(cables: Cables, group: str) -> bool:
        return group != "D2" or not 60 * US_PER_S < cables._datacenter.now < 70 * US_PER_S

    assert run_history(SMALL, 1, schedule(FAILOVER), with_verdict=True).ok
    monkeypatch.setattr(Cables, "carries", carries)
    assert run_history(SMALL, 1, schedule(FAILOVER)).ok
    verdict = run_history(SMALL, 1, schedule(FAILOVER), with_verdict=True)
    assert not verdict.ok
    assert ACCOUNTED in verdict.broken


@pytest.mark.search
@pytest.mark.parametrize("seed", range(1, 9))
def test_recorder_changes_no_fact_of_a_random_seed_and_the_verdict_agrees(seed: int) -> None:
    plan = random_plan(seed, Plan(minutes=1))
    verdict = run_seed(plan, seed, keep_facts=True, with_verdict=True)
    assert verdict.broken == ""
    assert verdict.facts == run_seed(plan, seed, keep_facts=True).facts
    assert verdict.run_verdict is not None
    assert outcomes(verdict.run_verdict)[ONE_WRITER] is PASSED


@pytest.mark.search
@pytest.mark.parametrize("seed", range(1, 9))
def test_verdict_agrees_while_operators_move_and_replace_disks(seed: int) -> None:
    assert run_seed(disk_plan(seed, minutes=1), seed, with_verdict=True).broken == ""


@pytest.mark.search
@pytest.mark.parametrize("seed", range(1, 7))
def test_every_outage_has_a_cause_although_faults_are_rare(seed: int) -> None:
    """At the usual rate, some fault accounts for any outage."""
    plan = Plan(nodes=2 + seed % 3, vms=2, minutes=6, fault_every_s=120, requests_every_s=2)
    assert run_seed(plan, seed, with_verdict=True).broken == ""


@pytest.mark.search
@pytest.mark.parametrize("seed", [1, 2])
def test_recorder_changes_no_fact_of_a_nested_seed_and_the_verdict_agrees(seed: int) -> None:
    plan = random_nested(seed, 1)
    verdict = run_nested(plan, seed, with_verdict=True).verdict
    assert verdict.broken == ""
    assert verdict.facts == run_nested(plan, seed).verdict.facts


@pytest.mark.search
def test_claim_that_a_crash_of_the_array_interrupts_is_in_the_history() -> None:
    """The new owner finds its claim on the disk, and does not repeat it. One of these crashes comes at that claim."""
    plan = Plan(nodes=3, vms=1, volumes=1, on_volumes=1, minutes=1.5, requests_every_s=5, profile="ws2012r2")
    for at_effect in range(1, 40):
        actions: dict[int, Action] = {
            20: KillProcess("HyperV-1"),
            29: KillProcess("san", at_effect=at_effect),
            45: StartProcess("san"),
        }
        assert run_history(plan, 1, schedule(actions), with_verdict=True).broken == ""


def test_repair_of_a_request_that_names_no_node_does_nothing() -> None:
    stop = ScheduledAction(20 * US_PER_S, Submit(op.Stop("")), repair_after_us=US_PER_S)
    assert run_history(Plan(nodes=3, vms=1, minutes=0.5), 1, [stop]).broken == ""


def test_request_to_the_old_host_just_after_a_live_migration_is_forwarded() -> None:
    world, recorder = recorded({}, seconds=30)
    source = next(machine for machine in world.machines.values() if "D1" in machine.vms)
    FaultInjector(world).inject(Submit(op.Move("D1")))
    end_us = world.now + 10 * US_PER_S
    while "D1" in source.vms and world.now < end_us:
        world.run_for(100)
    assert world.clients.serving["D1"][1] == source.node, "the new address is not known yet"
    world.clients.write("D1")
    world.run_for(3 * US_PER_S)
    requests = [record for record in recorder.history if isinstance(record, rec.RequestEnded)]
    assert {request.outcome for request in requests if request.sent_s > 30} == {rec.RequestOutcome.ACKNOWLEDGED}
