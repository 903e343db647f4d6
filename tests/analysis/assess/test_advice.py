"""The advice of `hvc assess`: each planted flaw gets the expected change, and the lab file edits really make it."""

import json
import tomllib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from analysis.assess import advice as search
from analysis.assess import settling
from analysis.assess.advice import Advice, AdviceStep, advise
from analysis.assess.advice_text import format_advice, trade_offs
from analysis.assess.changes import Effort
from analysis.assess.engine import assess
from analysis.assess.harm import Weights
from analysis.assess.headline import headline, score_of
from analysis.assess.result import Assessment, DownReason, FailureCase, FailureKind, SingleFailure, Verdict
from analysis.assess.simulation import simulate
from frontends.cli import run
from model.cluster.vocabulary import US_PER_S
from model.errors import Exit, Failure
from model.lab import lab_file
from model.lab.lab import Lab
from model.values import replace
from tests.analysis.assess.designs import design_text
from tests.repo.tree import ROOT

Document = dict[str, Any]


def parse(document: Document) -> Lab:
    """Return the lab of a parsed lab file."""

    def inline(value: Any) -> str:
        if isinstance(value, dict):
            return "{" + ", ".join(f"{key} = {inline(item)}" for key, item in value.items()) + "}"
        return (
            f"[{', '.join(map(inline, value))}]" if isinstance(value, list) else json.dumps(value, ensure_ascii=False)
        )

    return lab_file.parse("\n".join(f"{key} = {inline(value)}" for key, value in document.items()))


def edited(document: Document, step: AdviceStep) -> Document:
    """Follow the lab file edits in the JSON form of a step, as a user would."""
    result: Document = json.loads(json.dumps(document))
    for edit in step.as_json()["lab_edits"]:
        key = edit["table"].strip("[]")
        if not edit["table"].startswith("[["):
            entries = [result.setdefault(key, {})]
        elif edit["names"]:
            entries = [entry for entry in result[key] if entry["name"] in edit["names"]]
        else:
            result[key] += (entries := [{}])
        if not edit["values"]:
            result[key] = [entry for entry in result[key] if entry not in entries]
        for entry in entries:
            entry |= edit["values"]
            for name in [name for name, value in entry.items() if value is None]:
                del entry[name]
    return result


def unplaced(lab: Lab) -> Lab:
    """Drop the initial owners. A volume's `site` spreads VMs over added hosts; the advice does not move them."""
    return replace(lab, vms=tuple(replace(vm, role=replace(vm.role, owner=None)) for vm in lab.vms))


def checked_advice(document: Document) -> tuple[Assessment, Advice]:
    """Return the assessment and the advice, after checking that each step's edits give the lab that was simulated."""
    before = assess(parse(document))
    advice = advise(parse(document), before)
    for step in advice.steps:
        if step.alternative is not None:
            assert unplaced(parse(edited(document, step.alternative))) == unplaced(step.alternative.lab)
        document = edited(document, step)
        assert parse(document) == step.lab
    assert advice.complete
    return before, advice


def cluster(nodes: Sequence[Document], vms: Sequence[Document] = ({},), **tables: Any) -> Document:
    """Return a lab with hosts H1, H2, ... and VMs V1, V2, ..., two storage paths and a cloud witness."""
    document = {
        "cluster": {"name": "TEST", "profile": "ws2022", "memory_reserve_mb": 0},
        "properties": {"ResiliencyDefaultPeriod": 0},
        "node": [{"name": f"H{at}", **node} for at, node in enumerate(nodes, start=1)],
        "vm": [{"name": f"V{at}", "lun": at, **vm} for at, vm in enumerate(vms, start=1)],
        "lun": [{"id": at, "size": "1 GiB"} for at in range(len(vms) + 1)],
        "witness": {"kind": "cloud"},
        "san": {"paths": 2},
    }
    return {key: value for key, value in (document | tables).items() if value is not None}


def test_stretched_cluster_gets_the_free_changes_first_with_their_trade_offs() -> None:
    """The witness is on a VM in London, and the VMs need 672 GiB where each site has 508 GiB."""
    document = tomllib.loads((ROOT / "examples/labs/contoso.toml").read_text(encoding="utf-8"))
    before, advice = checked_advice(document)
    assert [step.title for step in advice.steps] == [
        "Replace the witness on FS01 with a cloud witness",
        "Shorten the resiliency period from 240 to 30 seconds",
        "Add a second storage path to every host",
        "Add 160 GiB of memory to each host",
    ]
    witness = advice.steps[0]
    assert "site London" in [str(result.case) for result in witness.improved]
    assert {result.case.kind for result in advice.remaining} == {"array", "volume"}
    assert score_of(before).survived < score_of(before).counted
    assert headline(advice.after).startswith("Survives all ")


GIB = 1024


def sized(hosts: Sequence[int], *vms: tuple[int, int, str]) -> Document:
    """Return a lab with hosts of these sizes in GiB, and VMs given as (GiB, number of the host, priority)."""
    guests = [{"memory_mb": size * GIB, "owner": f"H{host}", "priority": priority} for size, host, priority in vms]
    return cluster([{"memory_mb": size * GIB} for size in hosts], guests)


FRAGMENTED = sized([124] * 3, (64, 1, "medium"), *[(40, host, "medium") for host in (2, 2, 3, 3)])


def test_priority_comes_first_and_one_move_fixes_the_rest() -> None:
    """V1 fits on neither other host, although they have enough free memory together. A drain cannot preempt."""
    _, advice = checked_advice(FRAGMENTED)
    priority, step = advice.steps
    assert priority.title == "Raise the priority of V1 to high"
    assert [str(result.case) for result in priority.fixed] == ["host H1"]
    assert step.effort is Effort.SETTING
    balancer_off, _move = step.changes[0].cmdlets  # the host that takes the VM is then more than 80% full
    assert balancer_off == "(Get-Cluster).AutoBalancerMode = 0"
    assert [str(result.case) for result in step.fixed] == ["drain H1"]
    assert step.alternative is not None
    assert step.alternative.effort is Effort.UPGRADE


def test_locked_vm_is_not_moved() -> None:
    keys = {"locked_from_moving": True}
    document = FRAGMENTED | {"vm": [vm | keys for vm in FRAGMENTED["vm"][:3]] + FRAGMENTED["vm"][3:]}
    moves = [step.title for step in checked_advice(document)[1].steps if step.title.startswith("Move")]
    assert moves == ["Move V4 to H2, and turn off the load balancer"]


def test_priority_is_raised_if_only_the_order_matters_and_no_vm_may_move() -> None:
    """V1 finds no host if V2 goes to H2 first."""
    document = sized([124] * 3, (64, 1, "medium"), (32, 1, "medium"), (56, 2, "medium"), (88, 3, "medium"))
    document["vm"] = [vm | {"locked_from_moving": True} for vm in document["vm"]]
    case = FailureCase(SingleFailure(FailureKind.HOST, "H1"))
    before = assess(parse(document), [case])
    (step,) = advise(parse(document), before, lambda changed, _: assess(changed, [case])).steps
    assert before.results[0].verdict is Verdict.DEPENDS
    assert step.title == "Raise the priority of V1 to high"
    assert assess(parse(edited(document, step)), [case]).results[0].survives


@pytest.mark.parametrize(("first", "second", "worthwhile"), [("high", "low", True), ("low", "high", False)])
def test_change_that_saves_one_vm_and_loses_another_is_weighed_by_priority(
    first: str, second: str, worthwhile: bool
) -> None:
    def lab(pinned: int) -> Lab:
        vms: list[Document] = [{"owner": "H1", "priority": first}, {"owner": "H2", "priority": second}]
        vms[pinned]["possible"] = [vms[pinned]["owner"]]
        return parse(cluster([{}, {}, {}], vms))

    effect = Weights(lab(0)).compare(assess(lab(0)), assess(lab(1)))
    assert [str(difference.after.case) for difference in effect.worse] == ["host H2", "drain H2"]
    assert effect.worthwhile is worthwhile


def test_free_change_that_helps_much_is_shown_with_the_case_that_it_makes_worse() -> None:
    """With a witness outside A, the smaller site B can win when the link fails, and it has no room for one VM."""
    nodes = [A | {"memory_mb": 8 * GIB}, B | {"memory_mb": 7 * GIB}]
    vms = [{"owner": f"H{1 + at % 2}"} for at in range(8)]
    _, advice = checked_advice(cluster(nodes, vms, witness={"kind": "file-share", "site": "A"}))
    step = advice.steps[0]
    assert step.title == "Replace the witness in A with a cloud witness"
    assert "link A-B" in [str(difference.after.case) for difference in step.worse]
    assert any("link A-B, 1 VM stays down" in sentence for sentence in trade_offs(step))
    assert all(result.case.kind == "array" for result in advice.remaining)


def test_advised_hardware_still_survives_after_the_vms_have_grown_by_a_tenth() -> None:
    document = sized([64] * 3, *[(10, 1 + at % 3, "medium") for at in range(15)])
    (step,) = checked_advice(document)[1].steps
    assert step.alternative is not None
    for lab in (step.lab, step.alternative.lab):
        grown = replace(
            lab,
            vms=tuple(replace(vm, role=replace(vm.role, vm=replace(vm.role.vm, memory_mb=11 * GIB))) for vm in lab.vms),
        )
        assert all(result.survives for result in assess(grown).results if result.case.kind == "host")


def test_headline_does_not_count_the_loss_of_the_disks_or_of_a_vm_network() -> None:
    """The only storage path does count, because a cluster with two survives its loss."""
    assessment = assess(parse(cluster([{}, {}, {}], [{"network": "LAN"}], san={"paths": 1})))
    score = score_of(assessment)
    assert [str(result.case) for result in score.unavoidable] == ["array SAN", "network LAN"]
    assert (score.survived, score.counted) == (len(assessment.results) - 3, len(assessment.results) - 2)


@pytest.mark.parametrize(("only", "status"), [("networks", Exit.OK), ("network:LAN", Exit.INCONCLUSIVE)])
def test_required_networks_are_those_that_the_headline_counts(tmp_path: Path, only: str, status: Exit) -> None:
    (tmp_path / "lab.toml").write_text(design_text(["", "", ""], ['network = "LAN"']))
    assert run(["assess", str(tmp_path / "lab.toml"), "--only", only, "--require", "networks"]) == status


def test_fault_of_the_simulation_is_no_verdict(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(settling, "LIMIT_US", 0)
    with pytest.raises(Failure) as raised:
        simulate(parse(cluster([{}, {}, {}], [{}])), [])
    assert raised.value.status is Exit.INCONCLUSIVE


def test_endless_migration_names_the_keys_to_check(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(settling, "LIMIT_US", 120 * US_PER_S)
    slow = [{"name": "Slow", "migration_limit": "1Mbit"}]
    lab = parse(cluster([{}, {}], [{"owner": "H1", "dirty_mb_per_s": 0}], cluster_network=slow))
    with pytest.raises(Failure) as raised:
        simulate(lab, [FailureCase(SingleFailure(FailureKind.DRAIN, "H1"))])
    assert raised.value.status is Exit.INCONCLUSIVE
    assert "migration_limit" in raised.value.remedy


def test_failover_to_hosts_without_the_switch_is_assessed_as_it_runs() -> None:
    """Failed starts delay a VM. The endless retries of a VM that no host can start must not delay the assessment."""
    lacking, vm = {"missing_switches": ["LAN"]}, {"owner": "H1", "network": "LAN"}
    case = FailureCase(SingleFailure(FailureKind.HOST, "H1"))

    def outcome(*others: Document, **policy: Any) -> Any:
        lab = parse(cluster([{}, *others], [vm | policy], properties={"retry_period_on_failure_ms": 60_000}))
        return assess(lab, [case]).results[0].worst.vms[0]

    direct, delayed = outcome({}, {}), outcome(lacking, {})
    assert (direct.host, delayed.host) == ("H2", "H3")
    assert delayed.downtime.decision - direct.downtime.decision >= 0.5  # RestartDelay, in simulated seconds
    assert outcome(lacking, lacking).reason is DownReason.INCOMPATIBLE
    assert outcome(lacking, {}, restart_action="restart-no-notify").reason is DownReason.INCOMPATIBLE


A, B = {"site": "A"}, {"site": "B"}
APART = {"name": "Bob's", "kind": "different-node", "groups": ["V1", "V2"]}
FLAWS: dict[str, tuple[Document, list[str], str]] = {
    "no witness": (cluster([{}, {}], witness=None), ["Add a cloud witness"], "-CloudWitness"),
    "no witness before ws2016": (
        cluster([{}, {}], witness=None, cluster={"name": "OLD"}, properties=None),
        ["Add a file share witness outside the cluster"],
        "-FileShareWitness",
    ),
    "one voter": (cluster([{}, {"weight": 0}]), ["Give a vote to H2"], "(Get-ClusterNode -Name 'H2').NodeWeight = 1"),
    "uneven sites need two changes at once": (
        cluster([A, A, B], witness=None),
        ["Add a cloud witness, and remove the vote of H2"],
        "NodeWeight = 0",
    ),
    "array and disk witness in one site": (
        cluster([A, B], witness={"lun": 0}, san={"paths": 2, "sites": ["A"]}),
        ["Replicate the storage synchronously to B"],
        "New-SRPartnership",
    ),
    "one possible owner": (cluster([{}, {}], [{"possible": ["H1"]}]), ["Allow V1 to run on H2"], "-Owners 'H1', 'H2'"),
    "hosts that differ": (
        cluster(
            [{"processor_generation": 2}, {"missing_switches": ["LAN"]}],
            [{"owner": "H1", "network": "LAN", "iso": "D:/setup.iso"}],
        ),
        ["Make V1 compatible with the other hosts"],
        "New-VMSwitch -ComputerName 'H2' -Name 'LAN'",
    ),
    "a VM is wider than the other hosts": (
        cluster([{"processors": 64}, {"processors": 16}, {"processors": 32}], [{"owner": "H1", "processors": 48}]),
        ["Reduce V1 to 32 virtual processors"],
        "Set-VMProcessor -Count 32",
    ),
    "enforced rule": (
        cluster([{}, {}], [{}, {}], affinity=[APART]),
        ["Relax the affinity rule Bob's"],
        "-Name 'Bob''s' | Set-ClusterAffinityRule -SoftAntiAffinity 1",
    ),
    "enforced class": (
        cluster(
            [{}, {}],
            [{"anti_affinity_class_names": ["DC"]}] * 2,
            properties={"cluster_enforced_anti_affinity": True, "ResiliencyDefaultPeriod": 0},
        ),
        ["Stop enforcing anti-affinity"],
        "ClusterEnforcedAntiAffinity = 0",
    ),
    "possible owners hide a rule": (
        cluster([{}, {}], [{"possible": ["H1"]}, {"possible": ["H2"]}], affinity=[APART]),
        ["Allow V1 and V2 to run on one more host, and relax the affinity rule Bob's"],
        "Set-ClusterOwnerNode",
    ),
    "memory is fragmented": (
        cluster(
            [{"memory_mb": 4096}] * 3,
            [{"memory_mb": 4096, "owner": "H1"}, {"owner": "H2"}, {"owner": "H3"}],
        ),
        ["Raise the priority of V1 to high", "Move V2 to H3"],
        "Get-ClusterGroup -Name 'V2' | Move-ClusterVirtualMachineRole -Node 'H3'",
    ),
    "a VM without a role": (
        cluster([{}, {}], [{"owner": "H1", "clustered": False}]),
        ["Make V1 highly available"],
        "Add-ClusterVirtualMachineRole -VMName 'V1'",
    ),
    "a failed witness": (
        cluster([{}, {}], witness={"kind": "cloud", "failed": True}),
        ["Bring the witness back into service"],
        "Start-ClusterResource",
    ),
    "a paused host": (cluster([{}, {"paused": True}]), ["Bring H2 back into service"], "Resume-ClusterNode"),
    "the witness is on a VM of the cluster": (
        cluster([{}, {}], [{"owner": "H1"}], witness={"kind": "file-share", "runs_on": "V1"}),
        ["Replace the witness on V1 with a cloud witness"],
        "-CloudWitness",
    ),
    "one cluster network": (
        cluster([{}, {}], cluster_network=[{"name": "LAN"}]),
        ["Add a second cluster network"],
        "All heartbeats use LAN",
    ),
    "VMs wait four minutes for a failed host": (
        cluster([{}, {}], properties=None),
        ["Shorten the resiliency period from 240 to 30 seconds"],
        "ResiliencyDefaultPeriod = 30",
    ),
    "the host reserve leaves too little": (
        cluster([{"memory_mb": 16384, "memory_reserve_mb": 2048}] * 2, [{"memory_mb": 8192}] * 2),
        ["Add 4 GiB of memory to each host"],  # 2 GiB would fill a host completely
        "Or instead: Add 1 host",
    ),
    "a VM does not fit to begin with": (
        cluster([{"memory_mb": 4096}] * 2, [{"memory_mb": 6144}]),
        ["Add 3 GiB of memory to each host"],
        "memory_mb = 7168",
    ),
    "one host": (cluster([{}]), ["Add 1 host"], "Add-ClusterNode"),
    "no flaw": (cluster([{}, {}]), [], "No cluster setting protects against array SAN"),
}


@pytest.mark.parametrize("flaw", FLAWS)
def test_planted_flaw_gets_its_change(flaw: str) -> None:
    """Afterwards the cluster survives everything but the loss of its storage, or of a VM network on every host."""
    document, titles, text = FLAWS[flaw]
    _, advice = checked_advice(document)
    assert [step.title for step in advice.steps] == titles
    networks = ["network"] if flaw == "hosts that differ" else []
    assert [result.case.kind for result in advice.remaining] == ["array", *networks]
    assert text in format_advice(advice)


def test_alternative_must_remove_the_same_cause() -> None:
    """Another host saves as many VMs as another possible owner does, but it does nothing for V3."""
    _, advice = checked_advice(cluster([{}, {}], [{}, {}, {"possible": ["H1"]}], affinity=[APART]))
    assert [(step.title, step.alternative and step.alternative.title) for step in advice.steps] == [
        ("Relax the affinity rule Bob's", "Add 1 host"),
        ("Allow V3 to run on H2", None),
    ]


def test_search_stops_at_its_bound_and_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    """The lab has two flaws, but only one full assessment is allowed."""
    monkeypatch.setattr(search, "MAX_FULL_ASSESSMENTS", 1)
    lab = parse(cluster([{}, {}], witness=None, san=None))
    calls: list[Sequence[FailureCase] | None] = []

    def counted(changed: Lab, cases: Sequence[FailureCase] | None) -> Assessment:
        calls.append(cases)
        return assess(changed, cases)

    advice = advise(lab, assess(lab), counted)
    assert (len(advice.steps), calls.count(None), advice.complete) == (1, 1, False)
    assert "reached its limit" in format_advice(advice)


def test_search_in_a_large_cluster_stops_when_its_work_is_used_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "MAX_WORK", 0)
    monkeypatch.setattr(search, "MAX_WORK_RATIO", 0)
    lab = parse(FRAGMENTED)
    assert not advise(lab, assess(lab)).complete


def test_overcommitted_volume_fills_up_unless_it_is_grown() -> None:
    """The fixed disk of D2 does not grow, but D2 is paused with D1."""
    vms: list[Document] = [{"name": "D1", "size": "8 MiB", "dynamic_disk": True}, {"name": "D2"}]
    document = {
        "cluster": {"name": "THIN"},
        "node": [{"name": name} for name in "ABC"],
        "lun": [{"id": 2, "size": "64 MiB"}],
        "volume": [{"name": "Volume1", "lun": 2, "size": "4 MiB"}],
        "vm": [{**vm, "volume": "Volume1"} for vm in vms],
    }
    lab, case = parse(document), FailureCase(SingleFailure(FailureKind.GROWTH, "Volume1"))
    before = assess(lab, [case])
    assert {vm.name: vm.reason for vm in before.results[0].worst.vms} == dict.fromkeys(("D1", "D2"), DownReason.SPACE)
    (step,) = advise(lab, before, lambda changed, _: assess(changed, [case])).steps
    assert assess(parse(edited(document, step)), [case]).results[0].worst.survives
