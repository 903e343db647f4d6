"""`hvc sim explore`: the same report whoever did the work, nothing lost when a worker or the whole campaign dies."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from frontends import cli
from model.cluster.definition import FileWitnessKind
from model.scenario.faults import FaultKind
from sim.explore.campaign import MIN_BATCHES, Campaign, CampaignReport, Journal, Pool, SeedResult, explore, run_one
from sim.explore.coverage import PAIR_LINES, PAIRED, Coverage, coverage_of, table
from sim.faults.labs import Plan, random_plan
from sim.faults.schedule import draw

SMALL = Plan(nodes=2, vms=1, minutes=0.5, fault_every_s=8)
ASSIGNMENT = Campaign(SMALL, random_lab=False, first=1, count=6)
EVERY_PAIR = {f"{first} then {then}" for first in PAIRED for then in PAIRED}


def quietly(_: CampaignReport, __: str) -> None:
    """Nobody looks on."""


def without_time(report: CampaignReport) -> list[SeedResult]:
    """What came of every seed, but for how long it took."""
    return [replace(report.done[seed], cpu_s=0.0) for seed in sorted(report.done)]


def die_of_seed_3(seed: int) -> None:
    """End this worker, the first time that it has the seed or always."""
    mark = Path(os.environ["HVC_TEST_MARK"])
    if seed == 3 and (not mark.exists() or os.environ.get("HVC_TEST_ALWAYS")):
        mark.touch()
        os._exit(9)


def dies(assignment: Campaign, seed: int) -> SeedResult:
    """A worker that dies of one seed."""
    die_of_seed_3(seed)
    return run_one(assignment, seed)


def dies_among_many(_: Campaign, seed: int) -> SeedResult:
    """The same without histories, for campaigns of so many seeds that they go in batches."""
    die_of_seed_3(seed)
    return SeedResult(seed, "", 1.0, 0.0, 1, 0.0, {})


def test_the_report_does_not_depend_on_the_number_of_workers() -> None:
    """Explorer: seeds are independent of who runs them."""
    one = explore(ASSIGNMENT, Pool(1), None, quietly)
    two = explore(ASSIGNMENT, Pool(2), None, quietly)
    assert without_time(one) == without_time(two)
    assert one.coverage.as_json() == two.coverage.as_json()
    assert len(one.done) == ASSIGNMENT.count
    assert not one.broken


@pytest.mark.parametrize("always", [False, True])
def test_a_worker_that_dies_is_reported_with_its_seeds_and_they_are_run_again(
    always: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A death by accident costs nothing; a seed that kills every worker is a finding with its name."""
    monkeypatch.setenv("HVC_TEST_MARK", str(tmp_path / "mark"))
    if always:
        monkeypatch.setenv("HVC_TEST_ALWAYS", "1")
    report = explore(ASSIGNMENT, Pool(2, dies), None, quietly)
    assert sorted(report.done) == list(ASSIGNMENT.seeds())
    assert any("3" in sentence and "run again" in sentence for sentence in report.deaths)
    assert [done.seed for done in report.broken] == ([3] if always else [])
    whole = explore(ASSIGNMENT, Pool(1), None, quietly)
    others = [done for done in without_time(report) if done.seed != 3 or not always]
    assert others == [done for done in without_time(whole) if done.seed != 3 or not always]


def test_a_seed_that_kills_its_worker_costs_no_other_seed_of_its_batch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Batches of two seeds, and a last one that is short: each seed is handed in once, and only one is guilty."""
    monkeypatch.setenv("HVC_TEST_MARK", str(tmp_path / "mark"))
    monkeypatch.setenv("HVC_TEST_ALWAYS", "1")
    seeds = range(1, 2 * MIN_BATCHES + 2)
    news = list(Pool(1, dies_among_many).run(ASSIGNMENT, seeds))
    done = [each for each in news if isinstance(each, SeedResult)]
    assert any("3, 4" in each for each in news if isinstance(each, str))
    assert sorted(each.seed for each in done) == list(seeds)
    assert [each.seed for each in done if each.broken] == [3]


def test_an_interrupted_campaign_goes_on_where_it_stopped(tmp_path: Path) -> None:
    """Seeds that are in the journal are not run again; a line that was half written is."""
    file = tmp_path / "campaign.jsonl"

    class Interrupted(Exception):
        """Ctrl-C, as far as the campaign can tell."""

    def stop_after_two(report: CampaignReport, _: str) -> None:
        if len(report.done) == 2:
            raise Interrupted

    with pytest.raises(Interrupted):
        explore(ASSIGNMENT, Pool(1), Journal(file), stop_after_two)
    with file.open("a") as journal:
        journal.write('{"seed": 5, "bro')
    ran: list[int] = []

    class Counting(Pool):
        """Notes what it is asked for."""

        def run(self, assignment, seeds):  # type: ignore[no-untyped-def]
            ran.extend(seeds)
            return super().run(assignment, seeds)

    report = explore(ASSIGNMENT, Counting(2), Journal(file), quietly)
    assert len(ran) == ASSIGNMENT.count - 2
    assert without_time(report) == without_time(explore(ASSIGNMENT, Pool(1), None, quietly))
    assert len(file.read_text().splitlines()) == ASSIGNMENT.count + 1


def test_a_journal_of_another_campaign_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Bad input: results of two labs are never mixed; the old ones are left alone."""
    file = tmp_path / "campaign.jsonl"
    explore(replace(ASSIGNMENT, count=1), Pool(1), Journal(file), quietly)
    before = file.read_text()
    assert cli.run(["sim", "explore", "--nodes", "3", "--seeds", "1", "--journal", str(file)]) == 2
    assert "belongs to another campaign" in capsys.readouterr().err
    assert file.read_text() == before


def test_seeds_of_two_versions_are_not_one_campaign(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What an older core has held says nothing about a newer one."""
    file = tmp_path / "campaign.jsonl"
    explore(replace(ASSIGNMENT, count=1), Pool(1), Journal(file), quietly)
    explore(replace(ASSIGNMENT, count=1), Pool(1), Journal(file), quietly)
    before = file.read_text()
    monkeypatch.setattr("sim.explore.campaign.source_hash", lambda: "another")
    with pytest.raises(ValueError, match="another version of the cluster code"):
        explore(replace(ASSIGNMENT, count=1), Pool(1), Journal(file), quietly)
    assert file.read_text() == before


def test_a_file_that_is_no_journal_is_left_as_it_is(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Bad input: notes, noise, a directory, a line that is no seed: each is named, and nothing is written."""
    good = tmp_path / "good.jsonl"
    explore(replace(ASSIGNMENT, count=2), Pool(1), Journal(good), quietly)
    head, seed, other = good.read_bytes().splitlines(keepends=True)
    cases = {
        "notes.txt": (b"my important notes\n", "is not a campaign journal"),
        "noise": (b"\xff\x00\n" * 3, "is not a campaign journal"),
        "odd.jsonl": (head + seed + b"[1]\n", "has no seed on line 3"),
        "torn.jsonl": (head + seed[:40] + b"\n" + other, "has no seed on line 2"),
    }
    for name, (content, words) in cases.items():
        (tmp_path / name).write_bytes(content)
        assert words in refused(tmp_path / name, capsys)
        assert (tmp_path / name).read_bytes() == content
    assert "is a directory; name a file in it" in refused(tmp_path, capsys)
    assert "there is no directory" in refused(tmp_path / "none" / "x.jsonl", capsys)
    for begun in (b"", head[:30], head + seed + other[:40]):
        good.write_bytes(begun)
        arguments = ["--nodes", "2", "--vms", "1", "--minutes", "0.5", "--fault-every", "8", "--seeds", "2"]
        assert cli.run(["sim", "explore", *arguments, "--workers", "1", "--journal", str(good)]) == 0
        assert len(good.read_bytes().splitlines()) == 3


def refused(journal: Path, capsys: pytest.CaptureFixture[str]) -> str:
    """What is said of a journal that cannot be used."""
    assert (
        cli.run(
            [
                "sim",
                "explore",
                "--nodes",
                "2",
                "--vms",
                "1",
                "--minutes",
                "0.5",
                "--seeds",
                "1",
                "--journal",
                str(journal),
            ]
        )
        == 2
    )
    return capsys.readouterr().err


def test_ctrl_c_ends_a_campaign_of_large_labs_at_once(tmp_path: Path) -> None:
    """A worker does not finish its seed first, which takes a minute here; what to do next is said."""
    journal = tmp_path / "campaign.jsonl"
    program = "from frontends.cli import main; main()"
    arguments = ["sim", "explore", "--nodes", "40", "--vms", "100", "--workers", "1", "--journal", str(journal)]
    command = [sys.executable, "-c", program, *arguments]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, start_new_session=True) as campaign:
        until = time.monotonic() + 60
        while time.monotonic() < until and len(children(campaign.pid)) < 2:  # the worker, and who counts its semaphores
            time.sleep(0.1)
        time.sleep(1)
        began = time.monotonic()
        os.kill(campaign.pid, signal.SIGINT)
        try:
            _, said = campaign.communicate(timeout=60)
        finally:
            campaign.kill()
        assert time.monotonic() - began < 10
    assert campaign.returncode == 130
    assert f"--journal {journal} to resume" in said


@pytest.mark.parametrize(
    ("option", "value", "expected"),
    [("--nodes", "65", "1<=x<=64"), ("--minutes", "nan", "not a finite number"), ("--findings", __file__, "is a file")],
)
def test_invalid_option_is_a_usage_error(
    option: str, value: str, expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.run(["sim", "explore", option, value]) == 2
    assert expected in capsys.readouterr().err


def test_json_has_a_line_for_each_seed_and_one_for_the_campaign(capsys: pytest.CaptureFixture[str]) -> None:
    """What a script reads."""
    assert (
        cli.run(
            [
                "sim",
                "explore",
                "--nodes",
                "2",
                "--vms",
                "1",
                "--minutes",
                "0.5",
                "--seeds",
                "2",
                "--workers",
                "1",
                "--json",
            ]
        )
        == 0
    )
    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [line.get("seed") for line in lines] == [1, 2, None]
    assert lines[-1]["broken"] == []
    assert lines[-1]["coverage"]["facts"]["LEADER_ELECTED"] >= 2
    never = {f"{first} then {then}" for first, missed in lines[-1]["pairs_never_met"].items() for then in missed}
    assert never == EVERY_PAIR - set(lines[-1]["coverage"]["pairs"])


def test_labs_and_schedules_are_drawn_from_the_seed_alone() -> None:
    """The same seed draws the same; over some hundred seeds every kind of lab and every word is drawn."""
    plans = [random_plan(seed, Plan()) for seed in range(400)]
    assert plans == [random_plan(seed, Plan()) for seed in range(400)]
    assert {plan.nodes for plan in plans} == set(range(1, 10))
    assert {plan.paths for plan in plans} == {0, 1, 2, 3}
    assert {plan.witness for plan in plans} == {True, False}
    assert len({plan.profile for plan in plans}) == 7
    assert max(plan.vms for plan in plans) > 30
    assert {plan.file_witness for plan in plans if plan.witness} == {None, *FileWitnessKind}
    assert {plan.roles for plan in plans if plan.paths} == {0, 1, 2, 3}
    shared, roles = Plan(file_witness=FileWitnessKind.FILE_SHARE), Plan(roles=2, role_draw=1)
    plans = [Plan(), shared, roles, Plan(policies=1)]
    words = {scheduled.fault.kind for plan in plans for seed in range(60) for scheduled in draw(plan, seed)}
    never = {FaultKind.ORCHESTRATOR_KILL, FaultKind.KILL_ALL, FaultKind.START_ALL, FaultKind.REPAIR}
    mending = {
        FaultKind.START, FaultKind.THAW, FaultKind.HEAL, FaultKind.RESUME, FaultKind.BUS_START, FaultKind.SAN_START,
        FaultKind.ONLINE, FaultKind.WITNESS_START, FaultKind.ONLINE_RESOURCE,
    }  # fmt: skip
    for_good = {  # no cluster mends that, so a healthy end would never come
        FaultKind.CORRUPT_OS, FaultKind.CORRUPT_APP, FaultKind.INFECT, FaultKind.FILL_DISK, FaultKind.CHECKPOINT_VM,
        FaultKind.RESTORE_VM,
    }  # fmt: skip
    assert words == set(FaultKind) - never - mending - for_good


def test_every_disk_of_a_drawn_lab_has_a_lun_of_its_own() -> None:
    """VMs, volumes, roles and the witness: whatever is drawn together, nobody is given another one's LUN."""
    for seed in range(300):
        definition = random_plan(seed, Plan()).definition()
        luns = [group.lun for group in definition.groups if group.extent is None]
        luns += [volume.lun for volume in definition.volumes]
        luns += [definition.witness_lun] if definition.witness_lun is not None else []
        assert len(luns) == len(set(luns)), seed


def test_coverage_adds_up_in_any_order_and_names_what_was_never_seen() -> None:
    """A blind spot is visible: the table names faults and facts without a count."""
    done = [run_one(ASSIGNMENT, seed) for seed in (1, 2, 3)]
    parts = [Coverage.from_json(one.coverage) for one in done]
    forward, backward = Coverage(), Coverage()
    for part in parts:
        forward.add(part)
    for part in reversed(parts):
        backward.add(part)
    assert forward.as_json() == backward.as_json()
    lines = list(table(coverage_of((), ())))
    assert any(line.startswith("faults") and "KILL" in line for line in lines)
    assert asdict(done[0]) == asdict(replace(run_one(ASSIGNMENT, 1), cpu_s=done[0].cpu_s))


@pytest.mark.parametrize(
    ("never", "named"),
    [
        (set(), ["-"]),
        ({"STOP then KILL", "STOP then WIPE"}, ["STOP then KILL, WIPE"]),
        (
            {"KILL then WIPE", *(pair for pair in EVERY_PAIR if "INFECT" in pair or "FILL_DISK" in pair)},
            ["every pair with INFECT, FILL_DISK", "KILL then WIPE"],
        ),
        (
            {f"{first} then KILL" for first in PAIRED},
            [
                *(f"{first} then KILL" for first in PAIRED[:PAIR_LINES]),
                f"and {len(PAIRED) - PAIR_LINES} more; --json names them all",
            ],
        ),
    ],
)
def test_the_table_names_the_pairs_never_met_in_a_few_lines(never: set[str], named: list[str]) -> None:
    """A blind spot is visible: a fault that is in no pair is named once, and hides no other pair."""
    lines = list(table(Coverage(pairs=Counter(EVERY_PAIR - never))))[3:-2]
    assert lines[0].split()[:4] == ["fault", "pairs", str(len(EVERY_PAIR - never)), str(len(EVERY_PAIR))]
    assert [line[35:] for line in lines] == named


def test_workers_end_with_the_campaign_that_was_killed(tmp_path: Path) -> None:
    """Clean-up: nothing is left behind, not even after SIGKILL."""
    journal = tmp_path / "campaign.jsonl"
    command = "from frontends.cli import run; run(['sim', 'explore', '--seeds', '500', '--workers', '2', '--journal', "
    killed = subprocess.Popen([sys.executable, "-c", f"{command}{str(journal)!r}])"], stdout=subprocess.DEVNULL)
    try:
        until = time.monotonic() + 60
        while time.monotonic() < until and not (journal.exists() and len(journal.read_text().splitlines()) > 1):
            time.sleep(0.1)
        workers = children(killed.pid)
        assert len(workers) >= 2
    finally:
        killed.kill()
        killed.wait()
    until = time.monotonic() + 60
    while time.monotonic() < until and any(Path(f"/proc/{pid}").exists() for pid in workers):
        time.sleep(0.1)
    assert not [pid for pid in workers if Path(f"/proc/{pid}").exists()]


def children(parent: int) -> list[int]:
    """The processes that a process has started."""
    found = Path(f"/proc/{parent}/task/{parent}/children").read_text().split()
    return [int(pid) for pid in found]
