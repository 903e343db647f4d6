"""Lists the attacks on the cluster that guests form, and orders them into a covering set. Performs no I/O."""

import random
from collections.abc import Collection, Iterator, Sequence
from itertools import product
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.scenario import faults
from model.scenario.guest_aims import AIMS, ALL, LEADER, MINORITY, minority_size

from .attacks import Attack, AttackRound

DEFAULT_HOLD_S: Final = 45.0
"""It outlasts common failover timers of 30 s, and the election after them."""
LEAD_IN_S: Final = 10.0
"""How long the client writes before a fault, so that a power cut finds recent writes."""
FAILOVER_LEAD_IN_S: Final = 30.0
"""The same before a fault that calls for a failover.

A member that has just returned answers reads before it may take over. Patroni makes it a synchronous standby again only
after a turn of its own loop and one of the leader's, each of up to 10 s.
"""
MIN_POWER_CUTS: Final = 4
"""One cut can miss a flush that is only a little late. It missed one of 50 ms about one time in three."""
BOOT_S: Final = 45.0
RECOVERY_S: Final = 35.0
"""Rough times for the estimate of a run's length."""

_POWER_CUT: Final = faults.CutGuestPower.NAME
_SPLIT: Final = faults.SplitGuests.NAME
_PAUSE: Final = faults.PauseGuests.NAME
_KILL: Final = faults.KillApplications.NAME
GUEST_KINDS: Final = (_POWER_CUT, _SPLIT, _PAUSE, _KILL)
_MEMBER: Final = ""
_MOST_REVEALING_FIRST: Final = (
    (_POWER_CUT, ALL),
    (_SPLIT, LEADER),
    (_PAUSE, LEADER),
    (_KILL, ALL),
    (_POWER_CUT, LEADER),
    (_KILL, LEADER),
    *((kind, MINORITY) for kind in GUEST_KINDS),
    *((kind, _MEMBER) for kind in GUEST_KINDS),
    (_PAUSE, ALL),
    (_SPLIT, ALL),
    (_POWER_CUT, ALL),  # again, because a guest may have written back its cache just before the first
)
"""From the failures that Jepsen and the programs' own trackers have published."""


def guest_attacks(
    cluster: ClusterDefinition,
    members: Sequence[str],
    others: Sequence[str] = (),
    *,
    knows_leader: bool,
    can_kill: bool,
) -> Iterator[Attack]:
    """Yield each kind of fault for each guest, and for the leader, a minority and all, where those differ.

    `others` are the guests that the client does not call. One of them may hold the data, as a database behind the
    members. Their programs are not killed, because an image need not allow that.
    """
    targets = [*members, *others]
    kinds: list[type[faults.GuestFault]] = [faults.CutGuestPower, faults.PauseGuests]
    if len(members) > 1 and knows_leader:
        targets.append(LEADER)
    if minority_size(len(members)) > 1:
        targets.append(MINORITY)
    if len(members) + len(others) > 1:
        targets.append(ALL)
        kinds.append(faults.SplitGuests)
    if can_kill:
        kinds.append(faults.KillApplications)
    not_killed = list(others)
    if len(members) == 1:
        not_killed.append(ALL)
    for target, kind in product(targets, kinds):
        if kind is faults.KillApplications and target in not_killed:
            continue
        fault = kind((target,))
        yield Attack(fault, fault.takes_away(cluster))


def never_killed(attacks: Sequence[Attack]) -> list[str]:
    """Return the guests that can lose power in these attacks, but whose programs are not killed."""
    killed = {attack.target for attack in attacks if isinstance(attack.action, faults.KillApplications)}
    cut = [attack.target for attack in attacks if isinstance(attack.action, faults.CutGuestPower)]
    return [target for target in cut if target not in killed and target != ALL]


def covering_rounds(attacks: Sequence[Attack], seed: int) -> list[AttackRound]:
    """Return a round for each kind and aim among `attacks`, the most revealing first, and then one for each other kind.

    One random member stands for all members. But each is split off or paused, since the others may need just that
    one. If the leader is unknown, each member takes its place in turn.
    """
    rng = random.Random(seed)
    chosen: list[Attack] = []
    for kind, aim in _MOST_REVEALING_FIRST:
        of_kind = [attack for attack in attacks if attack.kind == kind]
        on_members = [attack for attack in of_kind if attack.target not in AIMS]
        aimed = [attack for attack in of_kind if attack.target == aim]
        if aimed:
            chosen += aimed
        elif aim == ALL and len(on_members) == 1:
            chosen += on_members if kind == _POWER_CUT or on_members[0] not in chosen else []
        elif aim == LEADER and kind in (_SPLIT, _PAUSE):
            chosen += rng.sample(on_members, len(on_members))
        elif aim == _MEMBER and kind == _PAUSE:
            absent = {attack.target for attack in chosen if attack.kind in (_SPLIT, _PAUSE)}
            untried = [attack for attack in on_members if attack.target not in absent]
            chosen += rng.sample(untried, len(untried))
        elif aim == _MEMBER and on_members and not any(attack in chosen for attack in on_members):
            chosen.append(rng.choice(on_members))
    if cuts := [attack for attack in chosen if attack.kind == _POWER_CUT]:
        chosen += [cuts[0] for _ in range(len(cuts), MIN_POWER_CUTS)]
    rounds = [AttackRound((attack,), pause=2.0, brief=False, aim=None) for attack in chosen]
    for kind in dict.fromkeys(attack.kind for attack in attacks if attack.kind not in GUEST_KINDS):
        attack = rng.choice([attack for attack in attacks if attack.kind == kind])
        rounds.append(AttackRound((attack,), pause=2.0, brief=False, aim=rng.random()))
    return rounds


def lead_in_s(attacks: Collection[Attack]) -> float:
    """Return how long the application's client writes before these attacks."""
    needs_successor = any(attack.kind in (_SPLIT, _PAUSE) and attack.target != ALL for attack in attacks)
    return FAILOVER_LEAD_IN_S if needs_successor else LEAD_IN_S


def estimate_s(rounds: Collection[AttackRound], hold_s: float) -> float:
    """Return about how long these rounds take if nothing goes wrong."""
    total_s = 0.0
    for attack_round in rounds:
        attack = attack_round.attacks[0]
        total_s += lead_in_s(attack_round.attacks) + RECOVERY_S
        if attack.kind != _KILL:
            total_s += hold_s if attack.kind in (_SPLIT, _PAUSE) else BOOT_S
    return total_s
