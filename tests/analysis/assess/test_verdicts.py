"""A verdict holds for every order of placement, whatever the VMs and hosts are called."""

import random
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import permutations

import pytest

from analysis.assess import trial
from analysis.assess.engine import Assessor, assess
from analysis.assess.orders import search
from analysis.assess.requirements import unmet
from analysis.assess.result import FailureCase, FailureKind, PairOrder, Verdict, VmFate
from analysis.assess.verdicts import NO_GOOD_ORDER, TOO_CLOSE
from model.cluster.vocabulary import NodeId
from model.lab.lab_file import parse
from sim.scenario.cluster import simulated_lab
from tests.analysis.assess.brute_force import Rule, Tiny, Vm, endings, first_placements, random_tiny, without_owners
from tests.analysis.assess.designs import case, design_text, result_of
from tests.conftest import amount, nightly

HOSTS = [f"H{number}" for number in range(1, 6)]
VMS = [f"V{number}" for number in range(1, 9)]
BATCHES = (0, *nightly(*range(1, 10)))
ONCE_FLIPPED = (197, 580, 1049, 1851, 2075, 2830, 3021, 4767, 4773)
LARGE_AND_SMALL = Tiny((96, 68, 36), ("", "", ""), (Vm(64, 1, 0), Vm(32, 1, 0)))


def seeds(batch: int) -> range:
    return range(500 * batch, 500 * batch + amount(40, 500))


def failures(tiny: Tiny, hosts: Sequence[str]) -> Iterator[tuple[FailureCase, list[tuple[int, ...]]]]:
    """Yield cases that leave a majority, each with the hosts that it takes away in turn."""
    one, other = (f"host {name}" for name in hosts[:2])
    yield case(one), [(0,)]
    yield case(f"drain {hosts[0]}"), [(0,)]
    if len(tiny.memory) == 5:
        yield case(one, other), [(0, 1)]
        yield case(one, other, PairOrder.AFTER), [(0,), (1,)]


@pytest.mark.search
@pytest.mark.parametrize("batch", BATCHES)
def test_verdicts_agree_with_a_search_of_all_orders_and_choices(batch: int) -> None:
    """hvcluster's joint placement can save VMs that have rules or possible owners, although every order fails."""
    seen: Counter[Verdict] = Counter()
    for seed in seeds(batch):
        tiny = random_tiny(seed)
        assessor = Assessor(tiny.lab(HOSTS[: len(tiny.memory)], VMS[: len(tiny.vms)]))
        joint = any(not rule.soft for rule in tiny.rules) or any(vm.possible for vm in tiny.vms)
        for failure, losses in failures(tiny, HOSTS):
            found, verdict = endings(tiny, losses, drain=failure.kind == "drain"), assessor.result(failure).verdict
            expected = {Verdict.DEPENDS if len(found) == 2 else Verdict.SURVIVES if True in found else Verdict.FAILS}
            assert verdict in expected | ({Verdict.DEPENDS} if joint and False in found else set()), (seed, failure)
            assert assessor.survives(failure) == (found == {True}), (seed, failure)
            seen[verdict] += 1
    assert len(seen) == 3


@pytest.mark.search
@pytest.mark.parametrize("batch", BATCHES)
def test_survives_holds_wherever_vms_without_an_owner_start(batch: int) -> None:
    """A failure is survived only if it is after every first placement, and fails only if it does after every one."""
    seen: Counter[Verdict] = Counter()
    for seed in seeds(batch)[::2]:
        tiny = without_owners(random_tiny(seed), random.Random(seed), 3)
        assessor = Assessor(tiny.lab(HOSTS[: len(tiny.memory)], VMS[: len(tiny.vms)]))
        for failure, losses in failures(tiny, HOSTS):
            verdict = assessor.result(failure).verdict
            if verdict in (Verdict.SURVIVES, Verdict.FAILS):
                found = [
                    endings(placement, losses, drain=failure.kind == "drain") for placement in first_placements(tiny)
                ]
                assert set().union(*found) == {verdict is Verdict.SURVIVES}, (seed, failure)
            assert assessor.survives(failure) == (verdict is Verdict.SURVIVES), (seed, failure)
            seen[verdict] += 1
    assert len(seen) == 3


@pytest.mark.parametrize("volume_site", ["", ', site = "A"'])
def test_order_of_vms_without_an_owner_changes_no_verdict(volume_site: str) -> None:
    """Any two hosts can take all four VMs, but the small ones can leave no gap for the large one on H1 and another."""
    verdicts = set()
    for sizes in set(permutations((2048, 2048, 2048, 4096))):
        vms = [f"memory_mb = {size}" for size in sizes]
        text = design_text(
            ['memory_mb = 5120, site = "A"', *['memory_mb = 6144, site = "A"'] * 2], vms, profile="ws2022"
        )
        lab = parse(text.replace("lun = 2", f"lun = 2{volume_site}"))
        verdicts.add(tuple(result_of(lab, f"host {host}").verdict for host in HOSTS[:3]))
    assert verdicts == {(Verdict.SURVIVES, Verdict.DEPENDS, Verdict.DEPENDS)}


def test_vm_without_an_owner_does_not_take_the_memory_of_one_that_has() -> None:
    """V1 has the highest priority, and would start on the host that has just enough memory for V2."""
    tiny = Tiny((4, 6, 6), ("", "", ""), (Vm(1, 2, 0, owner_known=False), Vm(4, 0, 0)))
    assessor = Assessor(tiny.lab(HOSTS[:3], VMS[:2]))
    assert [vm.name for vm in assessor.own_placement.running[NodeId(1)]] == ["V2"]


def test_simulated_start_that_ignores_an_owner_changes_no_verdict(monkeypatch: pytest.MonkeyPatch) -> None:
    """With some delays, V2 starts on H2, so that V8 starts on H1 instead, and finds no host after H1 has failed."""
    monkeypatch.setattr(Assessor, "_computed", lambda _self, _case: [])
    tiny = without_owners(random_tiny(3810), random.Random(3810), 3)
    vms_down = set()
    for seed in range(1, 5):
        monkeypatch.setattr(trial, "simulated_lab", partial(simulated_lab, seed=seed))
        assessor = Assessor(tiny.lab(HOSTS[:3], VMS))
        vms_down.add(assessor.runs(case("host H1"))[0].outcome.vms_down)
        assert assessor.result(case("host H1")).verdict is Verdict.SURVIVES
    assert ("V8",) in vms_down


@pytest.mark.search
@pytest.mark.parametrize("batch", BATCHES)
@pytest.mark.parametrize("limit", [search.MAX_EFFORT, 0])
def test_renaming_and_reordering_change_no_verdict(batch: int, limit: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a limit of 0, most searches end without an answer, as they can in a large cluster."""
    monkeypatch.setattr(search, "MAX_EFFORT", limit)
    for seed in (*seeds(batch), *(ONCE_FLIPPED if batch == 0 else ())):
        tiny, draw, verdicts = random_tiny(seed), random.Random(seed), set()
        tiny = without_owners(tiny, draw, len(tiny.vms)) if seed % 2 else tiny
        for _ in range(2):
            hosts = draw.sample(HOSTS, len(tiny.memory))
            assessor = Assessor(tiny.lab(hosts, draw.sample(VMS, len(tiny.vms)), draw))
            verdicts.add(tuple(assessor.result(failure).verdict for failure, _ in failures(tiny, hosts)))
        assert len(verdicts) == 1, seed


@pytest.mark.parametrize(("large", "small"), [("DB", "WEB"), ("SQL", "APP")])
def test_small_vm_that_can_take_the_room_of_a_large_one_makes_the_verdict_depend(large: str, small: str) -> None:
    """hvcluster's own order follows the names, and goes wrong only with the second pair."""
    found = assess(LARGE_AND_SMALL.lab(HOSTS[:3], (large, small)), [case("host H1")])
    (row,) = found.as_json()["failures"]
    assert (row["verdict"], row["survives"], row["vms_down"]) == ("depends on placement", False, [large])
    assert [(step["vm"], step["to"]) for step in row["bad_order"]] == [(small, "H2"), (large, None)]
    assert [outcome.survives for outcome in found.results[0].outcomes] == [False, True]
    assert unmet(found, [FailureKind.HOST]) == list(found.results)


def test_vm_may_take_the_only_gap_for_a_preempted_vm_while_that_one_is_saved() -> None:
    """V1 preempts V3 on H3. V2 prefers H3, which is in its site, but goes to H2 because H3 is still full."""
    tiny = Tiny((3, 4, 4), ("A", "B", "A"), (Vm(1, 2, 0, possible=(0, 2)), Vm(2, 0, 0), Vm(4, 0, 2)))
    assessor = Assessor(tiny.lab(HOSTS[:3], VMS[:3]))
    (run, *_) = assessor.runs(case("host H1"))
    assert run.outcome.vms_down == ("V3",)
    assert not search.always_fits(assessor.placement, run.losses)


def test_vm_is_not_preempted_forever_by_its_own_partner() -> None:
    """V3 waits for memory in site A. If V2 could start in site B meanwhile, V3 would have to preempt it there."""
    vms = (Vm(3, 0, 1), Vm(1, 1, 0), Vm(2, 2, 0), Vm(1, 1, 2))
    tiny = Tiny((3, 3, 2), ("B", "A", "B"), vms, (Rule((1, 2), together=True, by_site=True, soft=False),))
    (run, *_) = Assessor(tiny.lab(HOSTS[:3], VMS[:4])).runs(case("host H1"))
    moved = [vm for vm in run.outcome.vms if vm.fate is not VmFate.STALLED]
    assert {vm.name: vm.host for vm in moved} == {"V1": "", "V2": "H2", "V3": "H2"}


def test_higher_priority_for_the_large_vm_settles_the_order() -> None:
    tiny = Tiny(LARGE_AND_SMALL.memory, LARGE_AND_SMALL.sites, (Vm(64, 2, 0), Vm(32, 1, 0)))
    assert assess(tiny.lab(HOSTS[:3], VMS[:2]), [case("host H1")]).results[0].verdict is Verdict.SURVIVES


@pytest.mark.parametrize(
    ("memory", "sizes", "sentence"),
    [
        ((30, 16, 11, 12), (6, 6, 5, 5, 4, 4), TOO_CLOSE),
        ((60, 31, 29), (20, 14, 12, 8, 4, 2), NO_GOOD_ORDER),
    ],
)
def test_search_that_reaches_its_limit_says_so(
    memory: tuple[int, ...], sizes: tuple[int, ...], sentence: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the usual limit, the same search comes to an end."""
    tiny = Tiny(memory, ("",) * len(memory), tuple(Vm(size, 1, 0) for size in sizes))
    lab = tiny.lab(HOSTS[: len(memory)], VMS[: len(sizes)])
    complete = Assessor(lab).result(case("host H1"))
    assert not complete.not_assessed
    monkeypatch.setattr(search, "MAX_EFFORT", 0)
    result = Assessor(lab).result(case("host H1"))
    assert (result.verdict, result.not_assessed) == (Verdict.NOT_ASSESSED, (sentence,))
