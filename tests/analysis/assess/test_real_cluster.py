"""What the keys that describe a real cluster do to the verdicts."""

import json
from collections.abc import Sequence
from pathlib import Path

import pytest

from analysis.assess.advice import advise
from analysis.assess.cases import cases_of
from analysis.assess.engine import DRAINED_AGAIN, Assessor, assess
from analysis.assess.headline import score_of
from analysis.assess.replay import scenario_of
from analysis.assess.result import DownReason, PairOrder, Verdict, VmFate
from analysis.assess.start_state import StartState
from frontends.cli import run
from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.errors import Exit
from model.lab import lab_file
from model.lab.lab import Lab
from model.scenario.actions import Submit
from model.values import replace
from sim.scenario.run import run as run_scenario
from tests.analysis.assess.designs import DISK, SHARE, case, design, design_text, reasons, result_of
from tests.repo.tree import ROOT

ON_H1, ON_H2 = 'owner = "H1"', 'owner = "H2"'
ON_V1 = f'{SHARE}\nruns_on = "V1"'
SITES = [f'site = "{site}"' for site in "AABB"]
SURVIVES, FAILS, NOT_ASSESSED = Verdict.SURVIVES, Verdict.FAILS, Verdict.NOT_ASSESSED


def verdicts(lab: Lab, *failures: str) -> list[Verdict]:
    """Return the verdict of each single failure."""
    return [result.verdict for result in assess(lab, map(case, failures)).results]


def networks(*keys: str) -> str:
    """Return the cluster networks N1, N2... Each item holds further keys."""
    return "\n".join(f'[[cluster_network]]\nname = "N{n}"\n{vm_keys}' for n, vm_keys in enumerate(keys, 1))


def pool(nodes: Sequence[str], redundancy: int | None) -> Lab:
    """Return a Storage Spaces Direct cluster with one VM."""
    table = "[pool]" if redundancy is None else f"[pool]\nredundancy = {redundancy}"
    return design(nodes, [ON_H1], SHARE, table, profile="ws2022")


# Parts that have failed already


@pytest.mark.parametrize("witness", [SHARE, DISK])
def test_two_hosts_with_a_failed_witness_may_lose_quorum_with_either(witness: str) -> None:
    assert verdicts(design(["", ""], [ON_H1], witness), "host H1", "host H2") == [SURVIVES] * 2
    assert verdicts(design(["", ""], [ON_H1], f"{witness}\nfailed = true"), "host H1", "host H2") == [FAILS] * 2


@pytest.mark.parametrize(
    ("only", "part"), [("host:h3", "host H3"), ("drain:H3", "host H3"), ("witness", "witness File Share Witness")]
)
def test_only_says_that_a_part_has_already_failed(
    only: str, part: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "lab.toml").write_text(design_text(["", "", "failed = true"], [ON_H1], f"{SHARE}\nfailed = true"))
    assert run(["assess", str(tmp_path / "lab.toml"), "--only", only]) == Exit.REFUSED
    assert f"{part} has already failed" in capsys.readouterr().err


@pytest.mark.parametrize("state", ["failed", "paused"])
def test_failed_or_paused_host_takes_no_vms(state: str) -> None:
    hosts, vms = ["memory_mb = 1024"] * 3, [ON_H1, ON_H2]
    assert verdicts(design(hosts, vms, SHARE), "host H1") == [SURVIVES]
    lab = design([*hosts[:2], f"{hosts[2]}, {state} = true"], vms, SHARE)
    assert reasons(result_of(lab, "host H1").worst) == {"V1": "memory"}


def test_failed_parts_are_named_and_do_not_fail_again() -> None:
    """H1 has failed in a cluster without a witness, so H2 must have kept its vote."""
    text = design_text(["failed = true", ""], [ON_H1, 'volume = "CSV2"'])
    found = assess(lab_file.parse(text.replace("lun = 3", "lun = 3, failed = true")))
    assert [vm.name for vm in found.already_down] == ["V2"]
    assert not {"host H1", "drain H1", "volume CSV2"} & {str(result.case) for result in found.results}
    assert "host H1 and volume CSV2" in found.assumptions[0]


def test_scenario_of_a_case_begins_with_the_failed_parts() -> None:
    lab = design(["", ""], [ON_H1], f"{SHARE}\nfailed = true")
    result = result_of(lab, "host H2")
    assert not result.worst.quorum
    assert "already failed: witness" in result.assumptions[0]
    assert run_scenario(scenario_of(lab, result), 1).problem == ""


# Networks


@pytest.mark.parametrize(
    ("others", "verdict"),
    [([], FAILS), (['role = "none"'], FAILS), (["failed = true"], FAILS), (['role = "cluster"'], SURVIVES)],
)
def test_last_heartbeat_network_is_a_single_point_of_failure(others: list[str], verdict: Verdict) -> None:
    assert verdicts(design([""] * 3, [ON_H1], networks("", *others)), "network N1") == [verdict]


def test_two_hosts_without_heartbeats_are_not_assessed_if_one_wins_the_witness() -> None:
    assert verdicts(design(["", ""], [ON_H1], DISK, networks("")), "network N1") == [NOT_ASSESSED]


@pytest.mark.parametrize(("count", "verdict"), [(2, FAILS), (3, SURVIVES)])
def test_pair_of_networks_is_survived_if_a_third_is_left(count: int, verdict: Verdict) -> None:
    lab = design([""] * 3, [ON_H1], networks(*[""] * count))
    assert case("network N1", "network N2") in cases_of(lab, 2)
    assert result_of(lab, "network N1", "network N2").verdict is verdict


@pytest.mark.parametrize(("cables", "fatal"), [(1, ["network adapter Team"]), (2, [])])
def test_networks_on_one_cable_fail_together(cables: int, fatal: list[str]) -> None:
    team = f'[[adapter]]\nname = "Team"\ncables = {cables}'
    lab = design([""] * 3, [ON_H1], team, networks('adapter = "Team"', 'adapter = "Team"'))
    results = [result for result in assess(lab).results if str(result.case).startswith("network")]
    assert [str(result.case) for result in results if result.verdict is not SURVIVES] == fatal
    assert [run_scenario(scenario_of(lab, result), 1).problem for result in results] == [""] * len(results)


@pytest.mark.parametrize(
    ("keys", "properties"), [("live_migration = false", ""), ("", "[properties]\nworkgroup = true")]
)
def test_drain_fails_without_live_migration_until_the_advice_is_followed(keys: str, properties: str) -> None:
    lab = design(["", ""], [ON_H1], DISK, networks(keys), properties, profile="ws2022")
    result = result_of(lab, "drain H1")
    assert result.verdict is FAILS
    assert [(vm.fate, vm.reason) for vm in result.worst.vms] == [(VmFate.STRANDED, DownReason.MIGRATION)]
    steps = [step for step in advise(lab, assess(lab)).steps if result.case in [fixed.case for fixed in step.fixed]]
    assert len(steps) == 1
    assert "migration" in steps[0].title


def test_drain_saves_a_vm_that_is_set_to_quick_migration() -> None:
    lab = design(["", ""], [f'{ON_H1}, default_move_type = "quick"'], DISK, networks("live_migration = false"))
    result = result_of(lab, "drain H1")
    assert result.verdict is SURVIVES
    assert result.worst.downtime.total > 10


def test_no_drain_is_survived_without_live_migration_if_the_vm_has_no_owner() -> None:
    lab = design(["", ""], [""], DISK, networks("live_migration = false"))
    assert SURVIVES not in verdicts(lab, "drain H1", "drain H2")


def test_vm_stays_down_if_the_one_in_its_way_cannot_migrate() -> None:
    rule = '[[affinity]]\nname = "apart"\nkind = "different-node"\ngroups = ["V1", "V2"]'
    vms = [f'{ON_H1}, possible_owners = ["H1", "H2"]', 'owner = "H2"']
    for keys, verdict in (("", Verdict.DEPENDS), ("live_migration = false", FAILS)):
        assert verdicts(design(["", "", ""], vms, DISK, networks(keys), rule), "host H1") == [verdict]


def test_host_failure_during_a_drain_is_survived_by_draining_again() -> None:
    lab = design(["", "", ""], [ON_H1], DISK)
    for host in ("H2", "H3"):
        result = result_of(lab, "drain H1", f"host {host}", PairOrder.DURING)
        assert (result.verdict, DRAINED_AGAIN in result.assumptions) == (SURVIVES, True)


def test_file_share_witness_is_lost_with_the_last_client_network() -> None:
    lab = design(["", ""], [ON_H1], SHARE, networks("", 'role = "cluster"'))
    assert [result_of(lab, f"network {name}", "host H1").verdict for name in ("N1", "N2")] == [FAILS, SURVIVES]


def test_paths_are_not_assessed_while_a_storage_network_is_down() -> None:
    lab = design(["", ""], [ON_H1], "[san]\npaths = 2", networks("", 'role = "none"\nfailed = true'))
    assert verdicts(lab, "path A") == [NOT_ASSESSED]


# Disks and memory


def test_vm_is_down_if_the_volume_of_another_disk_fails() -> None:
    lab = design(["", ""], [f'{ON_H1}, other_volumes = ["CSV2"]', ON_H2], DISK)
    assert reasons(result_of(lab, "volume CSV2").worst) == {"V1": "storage"}


def test_growth_is_not_assessed_on_a_volume_with_disks_of_unknown_size() -> None:
    vms = ['volume = "CSV2", dynamic_disk = true', 'other_volumes = ["CSV2"]']
    assert verdicts(design(["", ""], vms[:1]), "growth CSV2") == [SURVIVES]
    assert verdicts(design(["", ""], vms), "growth CSV2") == [NOT_ASSESSED]


def test_vm_needs_its_startup_memory_to_restart_but_not_to_run_or_migrate() -> None:
    vms = [f"{ON_H1}, startup_memory_mb = 4096", f"{ON_H2}, startup_memory_mb = 2048"]
    lab = design(["memory_mb = 4096"] * 2, vms, DISK)
    assert verdicts(lab, "host H1", "host H2", "drain H1") == [FAILS, SURVIVES, SURVIVES]


def test_keys_that_the_full_simulation_ignores_leave_its_cases_not_assessed() -> None:
    guests = '[[guest_cluster]]\nname = "G"\nnode = [{ name = "G1", volume = "CSV1", owner = "H2" }]'
    lab = design(["", ""], [f'{ON_H1}, startup_memory_mb = 4096, other_volumes = ["CSV2"]'], DISK, guests)
    assert verdicts(lab, "host H1", "volume CSV2") == [NOT_ASSESSED, FAILS]


def test_host_keeps_a_default_reserve_until_the_file_confirms_one() -> None:
    text = design_text(['memory = "16 GB"'] * 2, [f'{owner}, memory = "8 GB"' for owner in (ON_H1, ON_H2)], DISK)
    assumed = result_of(lab_file.parse(text.replace("memory_reserve_mb = 0", "")), "host H1")
    assert (assumed.verdict, ["2 GiB" in assumption for assumption in assumed.assumptions]) == (FAILS, [True])
    confirmed = result_of(lab_file.parse(text), "host H1")
    assert (confirmed.verdict, confirmed.assumptions) == (SURVIVES, ())


# A witness inside the cluster


@pytest.mark.parametrize("witness", [ON_V1, f'{SHARE}\nruns_on = "H1"', f"{SHARE}\npath = '\\\\v1.corp\\Witness'"])
def test_witness_fails_with_the_host_that_serves_it(witness: str) -> None:
    results = assess(design(["", ""], [ON_H1], witness), [case("host H1"), case("host H2")]).results
    assert [result.worst.quorum for result in results] == [False, True]
    assert ["fails with its host" in " ".join(result.assumptions) for result in results] == [True, False]


def test_witness_on_a_vm_that_is_off_gives_no_vote_to_rely_on() -> None:
    manual = f'{ON_H1}, priority = "no-auto-start"'
    assert verdicts(design(["", ""], [manual, ON_H2], ON_V1), "host H2") == [NOT_ASSESSED]
    assert verdicts(design(["", "", ""], [manual, ON_H2], ON_V1), "host H2") == [SURVIVES]
    lab = design(["", ""], [ON_H1, ON_H2], ON_V1)
    stopped = StartState((Submit(op.Offline("V1", "group")),), leader="")
    assert verdicts(lab, "host H2") == [SURVIVES]
    assert assess(lab, [case("host H2")], start=stopped).results[0].verdict is NOT_ASSESSED


@pytest.mark.search
@pytest.mark.parametrize(("server", "verdict"), [("Orders", NOT_ASSESSED), ("nas", SURVIVES)])
def test_witness_on_a_role_of_a_guest_cluster_is_not_taken_for_an_outside_one(server: str, verdict: Verdict) -> None:
    guests = lab_file.parse((ROOT / "examples/labs/guest-cluster.toml").read_text())
    lab = replace(guests, witness_lun=None, file_witness=FileWitnessKind.FILE_SHARE, witness_path=f"//{server}/w")
    assert verdicts(lab, "host HV-1") == [verdict]


def test_witness_vm_without_an_owner_may_be_on_any_host() -> None:
    assert verdicts(design(["", ""], [""], ON_V1), "host H1", "host H2") == [FAILS] * 2
    assert verdicts(design(SITES, [""], ON_V1, profile="ws2022"), "site B") == [FAILS]


def test_witness_vm_is_in_the_site_of_its_host() -> None:
    lab = design(SITES, [ON_H1], ON_V1, profile="ws2022")
    assert verdicts(lab, "site A", "site B", "link A-B") == [FAILS, SURVIVES, SURVIVES]
    assert verdicts(replace(lab, witness_site="C"), "link A-B") == [NOT_ASSESSED]


def test_failure_after_the_witness_vm_has_moved_is_not_assessed_if_it_needs_the_witness() -> None:
    lab = design([""] * 4, [ON_H1], ON_V1)
    assert result_of(lab, "drain H1", "host H2", PairOrder.DURING).verdict is SURVIVES
    lab = design(SITES, [ON_H1], ON_V1, profile="ws2022")
    assert result_of(lab, "drain H1", "site B", PairOrder.DURING).verdict is NOT_ASSESSED


def test_example_shows_that_its_witness_is_on_one_of_its_vms() -> None:
    lab = lab_file.load(ROOT / "examples/labs/contoso.toml")
    assert any("FS01" in assumption for assumption in assess(lab, []).assumptions)


# Storage Spaces Direct


@pytest.mark.parametrize(
    ("hosts", "redundancy", "one", "two"),
    [
        (5, 0, FAILS, FAILS),
        (5, 1, SURVIVES, FAILS),
        (5, 2, SURVIVES, SURVIVES),
        (4, 2, SURVIVES, SURVIVES),
        (3, 2, SURVIVES, FAILS),
        (5, None, NOT_ASSESSED, NOT_ASSESSED),
    ],
)
def test_pool_survives_as_many_hosts_as_its_redundancy_and_quorum_allow(
    hosts: int, redundancy: int | None, one: Verdict, two: Verdict
) -> None:
    """The rows with a three-way mirror are those of Microsoft's table for pool quorum, with a witness."""
    assessor = Assessor(pool([""] * hosts, redundancy))
    for failure_case, verdict in ((case("host H1"), one), (case("host H1", "host H2", PairOrder.AFTER), two)):
        assert (assessor.result(failure_case).verdict, assessor.survives(failure_case)) == (
            verdict,
            verdict is SURVIVES,
        )


def test_pool_counts_hosts_that_are_already_away_and_has_no_array() -> None:
    lab = pool(["", "", "", "failed = true"], 1)
    assert verdicts(lab, "host H1", "drain H1") == [FAILS, NOT_ASSESSED]
    assert verdicts(pool(["", "", "", "paused = true"], 1), "host H1") == [NOT_ASSESSED]
    assert not {"array", "path"} & {failure_case.kind for failure_case in cases_of(lab)}


def test_pool_across_sites_is_not_assessed_beyond_its_redundancy() -> None:
    assert verdicts(pool(SITES, 1), "site A", "link A-B") == [NOT_ASSESSED] * 2


# Assumptions and unknowns


def test_assumption_appears_with_the_verdicts_that_it_affects_until_it_is_confirmed() -> None:
    def marked(keys: str) -> set[str]:
        lab = design([""] * 3, [ON_H1], DISK, f'[[assumption]]\ntext = "X."\n{keys}')
        return {str(result.case) for result in assess(lab).results if "X." in result.assumptions}

    assert marked('affects = "placement"') == {"host H1", "drain H1"}
    assert marked('affects = ["witness", "array"]') == {"witness Disk Witness", "array SAN"}
    assert {"host H2", "path A"} <= marked("")
    assert marked("confirmed = true") == set()


def test_omitted_keys_are_assumptions_of_the_verdicts_that_need_them() -> None:
    lab = design(SITES, [ON_H1], SHARE, profile="ws2022")
    keys = ("[[cluster_network]]", "`sites` in [san]", "`site` in [witness]", "`path` in [witness]", "`memory` in")
    found = {
        str(result.case): [key for key in keys if any(key in assumption for assumption in result.assumptions)]
        for result in assess(lab, map(case, ("network Cluster Network A", "site B", "host H1", "host H2"))).results
    }
    assert list(found.values()) == [[keys[0]], list(keys[1:4]), [keys[4]], []]


@pytest.mark.parametrize(
    ("hosts", "profile", "properties", "verdict"),
    [
        (2, "ws2012r2", "PendingTimeout = 5000", Verdict.NOT_ASSESSED),
        (2, "ws2012r2", "PendingTimeout = 10000", Verdict.SURVIVES),
        (2, "ws2022", "PendingTimeout = 5000", Verdict.SURVIVES),  # storage resiliency keeps the VM
        (3, "ws2012r2", "PendingTimeout = 5000", Verdict.SURVIVES),  # no arbitration is needed
        (3, "ws2012r2", "PendingTimeout = 5000\nregroup_delay_ms = 6000", Verdict.NOT_ASSESSED),
    ],
)
def test_pause_of_a_volume_must_end_before_the_timeout_of_a_vm_that_does_not_restart(
    hosts: int, profile: str, properties: str, verdict: Verdict
) -> None:
    vm = f'{ON_H2}, restart_action = "dont-restart"'
    lab = design([""] * hosts, [vm], DISK, "[properties]", properties, profile=profile)
    assert result_of(lab, "host H1").verdict is verdict
    assert Assessor(lab).survives(case("host H1")) == (verdict is Verdict.SURVIVES)
    assert result_of(lab, "drain H2").verdict is Verdict.SURVIVES


def test_restart_after_a_long_pause_of_a_volume_is_mentioned() -> None:
    result = result_of(design(["", ""], [ON_H2], DISK, "[properties]\nPendingTimeout = 5000"), "host H1")
    assert (result.verdict, "pending_timeout_ms" in "".join(result.assumptions)) == (Verdict.SURVIVES, True)


def test_unknown_makes_a_case_not_assessed_unless_it_fails_anyway() -> None:
    lab = design([""] * 3, [ON_H1], '[[unknown]]\ntext = "X."\naffects = ["placement", "volume"]')
    assert verdicts(lab, "host H1", "host H2", "volume CSV1", "volume CSV2") == [
        NOT_ASSESSED,
        SURVIVES,
        FAILS,
        NOT_ASSESSED,
    ]
    assert result_of(lab, "host H1", "host H2").verdict is FAILS
    assert not Assessor(lab).survives(case("host H1"))
    assert score_of(assess(lab, [case("host H1"), case("host H2")])).survived == 1


def test_imported_names_and_assumptions_reach_every_output(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "vms.csv").write_text("name,memory GB\n会計 #1,20\nСклад,20\n", encoding="utf-8")
    lab, html = str(tmp_path / "lab.toml"), tmp_path / "report.html"
    assert run(["import", str(tmp_path / "vms.csv"), lab, "--hosts", "2", "--host-memory", "32GB"]) == Exit.OK
    capsys.readouterr()
    assert run(["assess", lab, "--only", "hosts", "--require", "hosts", "--html", str(html)]) == Exit.FAILED
    outputs = [capsys.readouterr().out, html.read_text(encoding="utf-8")]
    assert run(["assess", lab, "--only", "hosts", "--json"]) == Exit.OK
    outputs.append(str(json.loads(capsys.readouterr().out)["failures"]))
    for output in outputs:
        assert "会計 #1" in output
        assert "spread over the hosts" in " ".join(output.split())


@pytest.mark.parametrize(("key", "is_named"), [("chassis", True), ("rack", False)])
def test_report_says_that_the_failure_of_a_chassis_is_not_assessed(key: str, is_named: bool) -> None:
    lab = design([f'{key} = "A"', f'{key} = "B"'], [ON_H1], SHARE, profile="ws2022")
    assert any("chassis is not assessed" in text for text in assess(lab).assumptions) is is_named


@pytest.mark.parametrize(("hosts", "witness", "is_said"), [(2, "", True), (2, DISK, False), (3, "", False)])
def test_drain_says_if_the_restart_of_its_host_would_lose_quorum(hosts: int, witness: str, is_said: bool) -> None:
    lab = design(["memory_mb = 8192"] * hosts, ['owner = "H1"'], witness, profile="ws2008r2")
    assert bool(result_of(lab, "drain H1").assumptions) == is_said
