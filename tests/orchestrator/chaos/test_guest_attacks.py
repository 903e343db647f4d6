"""Which faults a covering set has, and which VMs they hit."""

import pytest

from model.errors import Failure
from model.scenario.guest_aims import aimed_vms
from runs.chaos.guest_attacks import GUEST_KINDS, covering_rounds, guest_attacks, lead_in_s, never_killed
from sim.faults.labs import Plan

CLUSTER = Plan(3, 5).definition()
VMS = [group.name for group in CLUSTER.groups]


def covering_set(members: str, *, knows_leader: bool, seed: int = 1) -> list[tuple[str, str]]:
    attacks = list(guest_attacks(CLUSTER, members, knows_leader=knows_leader, can_kill=True))
    return [(found.attacks[0].kind, found.attacks[0].target) for found in covering_rounds(attacks, seed)]


@pytest.mark.parametrize("seed", range(3))
def test_every_seed_begins_with_the_faults_behind_most_published_losses(seed: int) -> None:
    found = covering_set("abcde", knows_leader=True, seed=seed)
    assert found[:3] == [("power-cut", "all"), ("split-guests", "leader"), ("pause-guests", "leader")]
    assert set(found) >= {(kind, aim) for kind in GUEST_KINDS for aim in ("leader", "minority", "all")}


def test_each_member_stands_in_for_an_unknown_leader() -> None:
    assert set(covering_set("abc", knows_leader=False)[1:4]) == {("split-guests", member) for member in "abc"}


@pytest.mark.parametrize("seed", range(3))
def test_each_member_is_absent_once_even_if_the_leader_is_known(seed: int) -> None:
    found = covering_set("abcd", knows_leader=True, seed=seed)
    absent = [target for kind, target in found if kind in ("split-guests", "pause-guests") and len(target) == 1]
    assert sorted(absent) == list("abcd")


def test_single_guest_loses_power_four_times_and_is_never_split() -> None:
    kinds = [kind for kind, _ in covering_set("a", knows_leader=False)]
    assert kinds == ["power-cut", "pause-guests", "kill-app", "power-cut", "power-cut", "power-cut"]


def test_guest_behind_the_only_member_is_attacked_too() -> None:
    attacks = list(guest_attacks(CLUSTER, ["web"], ["db"], knows_leader=False, can_kill=True))
    found = [(played.attacks[0].kind, played.attacks[0].target) for played in covering_rounds(attacks, 1)]
    assert found[0] == ("power-cut", "all")
    assert {("pause-guests", "db"), ("split-guests", "db")} <= set(found)
    assert never_killed(attacks) == ["db"]
    assert [target for kind, target in found if kind == "kill-app"] == ["web"]


def test_members_get_30_s_to_become_successors_before_a_fault_that_needs_one() -> None:
    """Patroni promoted no standby that had returned 10 s before the leader was paused."""
    attacks = guest_attacks(CLUSTER, "ab", knows_leader=True, can_kill=True)
    waits = {(attack.kind, attack.target): lead_in_s([attack]) for attack in attacks}
    longer = {(kind, aim) for kind in ("split-guests", "pause-guests") for aim in ("leader", "a", "b")}
    assert {waits[attack] for attack in longer} == {30.0}
    assert {waits[attack] for attack in waits.keys() - longer} == {10.0}


def test_minority_includes_the_leader() -> None:
    assert aimed_vms(CLUSTER, ["minority"], VMS, VMS[3]) == (VMS[3], VMS[0])


def test_unknown_leader_is_refused() -> None:
    with pytest.raises(Failure, match="unknown"):
        aimed_vms(CLUSTER, ["leader"], VMS, "")
