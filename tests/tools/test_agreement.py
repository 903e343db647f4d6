"""`hvc assess` and What if agree with real processes, and the comparison notices when they do not."""

from pathlib import Path

import pytest

from analysis.assess.engine import assess
from analysis.assess.result import FailureCase, FailureKind, SingleFailure
from analysis.assess.start_state import StartState
from analysis.assess.what_if import Question
from model import operations as op
from model.lab.lab_file import parse
from model.scenario.actions import Submit
from model.scenario.faults import CutLinks, HideLun
from orchestrator.operate.faults import injection
from tests.support.timing import TIME_SCALE
from tools.bench.agreement.compare import Observed, disagreement, followers
from tools.bench.agreement.labs import random_cases, random_lab
from tools.bench.agreement.run import compare_in_new_lab, real_lab

TWO_NODES = """
cluster = { name = "TWO", timing = "lab" }
node = [{ name = "A" }, { name = "B" }]
lun = [{ id = 2, size = "500 GiB" }]
volume = [{ name = "CSV1", lun = 2 }]
vm = [{ name = "D1", volume = "CSV1", size = "100 GiB", owner = "A" }]
"""
THREE_NODES = """
cluster = { name = "THREE", memory_reserve_mb = 0, timing = "lab" }
node = [{ name = "A", memory_mb = 2048 }, { name = "B", memory_mb = 1024 }, { name = "C", memory_mb = 512 }]
lun = [{ id = 2, size = "16 MiB" }, { id = 3, size = "16 MiB" }]
vm = [{ name = "D1", lun = 2, owner = "A", priority = "high" }, { name = "D2", lun = 3, owner = "A" }]
"""
LOSS_OF_A = FailureCase(SingleFailure(FailureKind.HOST, "A"))


@pytest.mark.system
@pytest.mark.parametrize("seed", [1])
async def test_random_lab_ends_as_predicted(seed: int, tmp_path: Path) -> None:
    """A sample of `make bench NAME=agreement`."""
    lab = parse(random_lab(seed))
    (case,) = random_cases(lab, seed, 1)
    (found,) = await compare_in_new_lab(lab, case, tmp_path, TIME_SCALE)
    assert not found.problems, "\n".join(found.facts)


@pytest.mark.system
async def test_what_if_knows_which_of_two_nodes_has_the_vote(tmp_path: Path) -> None:
    """A has the only vote at first. After it has left and returned, B survives its loss. D1 has a 100 GiB disk."""
    lab = parse(TWO_NODES)
    (assessed,) = assess(lab, [LOSS_OF_A]).results
    assert [outcome.quorum for outcome in assessed.outcomes] == [False, True]
    async with real_lab(lab, tmp_path, TIME_SCALE) as real:
        observer = real.cluster.observer
        await injection.leave(observer, "A", None)
        await injection.start(observer.driver, "A")
        await observer.until_healthy(60)
        await real.cluster.injector.inject(Submit(op.Move("D1")))
        await observer.until(lambda now: "D1" in now.running(lab.nodes[0].id), "D1 on A", 60)
        found = await real.compare(LOSS_OF_A, assessed)
    assert found.after == Observed(True, {"D1": "B"})
    assert not found.problems


@pytest.mark.system
async def test_assessment_of_a_different_lab_is_found_wrong(tmp_path: Path) -> None:
    """The assessed lab has more memory than the real one. What if reads the real lab, and is right."""
    (assessed,) = assess(parse(THREE_NODES.replace("512", "4096")), [LOSS_OF_A]).results
    async with real_lab(parse(THREE_NODES), tmp_path, TIME_SCALE) as real:
        found = await real.compare(LOSS_OF_A, assessed)
    assert list(found.problems) == ["assess"]
    assert found.problems["assess"].startswith("worse than the worst case")


@pytest.mark.system
async def test_what_if_knows_cut_links_and_masked_luns(tmp_path: Path) -> None:
    """B cannot reach the array, so D1 has nowhere to go. D2 is already down, because its LUN is masked."""
    async with real_lab(parse(THREE_NODES), tmp_path, TIME_SCALE) as real:
        for fault in (CutLinks("B", ("array",)), HideLun(lun=3)):
            await real.cluster.injector.inject(fault)
        found = await real.compare(LOSS_OF_A)
    assert (found.after, found.problems) == (Observed(True, {}), {})


@pytest.mark.parametrize(
    ("after", "problem"),
    [
        (Observed(True, {"D1": "B"}), ""),
        (Observed(False, {}), "worse than the worst case"),
        (Observed(True, {}), "worse than the worst case"),
        (Observed(True, {"D1": "C"}), "VMs run on other hosts"),
        (Observed(True, {"D2": "B"}), "not a predicted outcome"),
        (Observed(True, {"D1": "B", "D2": "B"}), "not a predicted outcome"),
    ],
    ids=str,
)
def test_comparison_accepts_only_a_predicted_outcome(after: Observed, problem: str) -> None:
    """Only B has room for a VM, and D1 has the higher priority."""
    (result,) = assess(parse(THREE_NODES), [LOSS_OF_A]).results
    assert disagreement(result, Observed(True, {"D1": "A", "D2": "A"}), after).partition(":")[0] == problem
    assert "predicted to start on A" in disagreement(result, Observed(True, {"D1": "B", "D2": "A"}), after)


def test_order_of_detection_is_varied_when_a_link_fails() -> None:
    """The VMs of the host that is detected first take the free memory of HV1. Real processes showed both orders."""
    case = FailureCase(SingleFailure(FailureKind.LINK, "East-West"))
    (result,) = Question(parse(random_lab(16)), StartState((), "HV1"), case).predict().results
    outcomes = (*result.outcomes, *result.variants)
    assert {vm.host for outcome in outcomes for vm in outcome.vms if vm.name == "VM6"} == {"HV1", "HV2"}


@pytest.mark.simulates(40_000)
def test_only_the_partner_of_a_vm_without_a_disk_may_end_on_any_host() -> None:
    """VM1 takes VM4 along to HV3 only if VM2's start times out first, so that VM2 has made room there."""
    lab, case = parse(random_lab(13)), FailureCase(SingleFailure(FailureKind.VOLUME, "Volume1"))
    (result,) = Question(lab, StartState((), "HV1"), case).predict().results
    before = Observed(True, {"VM1": "HV1", "VM2": "HV3", "VM3": "HV3", "VM4": "HV1"})
    anywhere = followers(lab, result)
    assert anywhere == {"VM4"}
    endings = [Observed(True, {"VM4": host}) for host in ("HV1", "HV3")]
    (unpredicted,) = [after for after in endings if disagreement(result, before, after)]
    assert not disagreement(result, before, unpredicted, anywhere)
    assert disagreement(result, before, Observed(True, {}), anywhere)
    assert not followers(lab, assess(lab, [FailureCase(SingleFailure(FailureKind.HOST, "HV1"))]).results[0])


def test_random_labs_are_valid_and_cover_every_feature() -> None:
    """The first 20 seeds are those of `make bench NAME=agreement`."""
    labs = [parse(random_lab(seed)) for seed in range(1, 21)]
    assert len({(lab.witness_lun, lab.file_witness) for lab in labs}) == 4
    assert len({rule.kind for lab in labs for rule in lab.rules}) == 2
    assert len({vm.role.policy.priority for lab in labs for vm in lab.vms}) == 3
    assert len({(bool(lab.nodes[0].site), bool(lab.nodes[0].memory_mb)) for lab in labs}) == 4
