"""How a command selects its lab, and how its hints select the same lab."""

from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from frontends.cli.lab import faults
from frontends.cli.lab import lab_files as lab_commands
from frontends.cli.terminal.options import LabSelector, lab_options
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.formats import canonical_json
from model.formats.counts import count
from model.lab import lab_file
from model.lab.lab import votes_at_start
from orchestrator.demos import lab_files
from orchestrator.driver import stored
from orchestrator.driver.driver import LabMember
from orchestrator.driver.state import RECORD, LabDir, ProcessRole, ProcessState, labs
from orchestrator.launch import launcher, plan
from tests.analysis.assess.designs import design
from tests.model.lab.samples import GOOD
from tests.support.hvc import Hvc


@pytest.fixture
def hvc(tmp_path: Path) -> Hvc:
    return Hvc(tmp_path)


def stop(home: Path, name: str) -> LabDir:
    """Create a stopped lab that has kept its data."""
    directory = LabDir(home / name)
    lab = lab_file.parse(GOOD.replace('"C1"', f'"{name}"'))
    directory.make()
    directory.definition.write_bytes(canonical_json.dump(lab.definition("c0ffee")))
    directory.data("array").mkdir()
    (directory.data("array") / "lun-1.blocks").touch()
    stored.remember(lab, directory)
    return directory


@pytest.mark.system
def test_stopped_lab_is_listed_and_can_be_purged_by_name(hvc: Hvc) -> None:
    home = hvc.folder / "state" / "hvcluster"
    one, two = stop(home, "ONE"), stop(home, "TWO")
    listed = hvc("labs", "--local").stdout.splitlines()
    assert [line.split()[:2] for line in listed] == [["ONE", "stopped"], ["TWO", "stopped"]]
    assert str(one.path) in listed[0]
    for command in ("down", "status"):
        assert hvc(command).returncode == Exit.NOT_FOUND, "no lab is running"
    refused = hvc("down", "--lab", "one")
    assert refused.returncode == Exit.NOT_FOUND
    assert "`hvc down --purge --lab one`" in refused.stderr
    assert hvc("status", "--lab", "ONE").returncode == Exit.NOT_FOUND
    which = hvc("down", "--purge")
    assert which.returncode == Exit.USAGE
    assert "ONE, TWO" in which.stderr
    assert hvc("down", "--purge", "--lab", "one").returncode == Exit.OK
    assert [directory.name for directory in labs(home)] == ["TWO"]
    assert "`hvc down --purge --lab TWO`" in hvc("down", "--purge").stderr, "a repeated command removes no other lab"
    assert hvc("down", "--purge", "--lab", "TWO").returncode == Exit.OK
    assert not two.path.exists()
    assert hvc("labs", "--local").stdout == ""
    assert hvc("down", "--purge").returncode == Exit.NOT_FOUND


@pytest.mark.system
async def test_folder_with_a_lab_file_never_means_the_temporary_lab_of_another_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    selector = LabSelector(None, tmp_path / "state", compose=False, project="")
    async with launcher.tied(design([""], [""]), LabDir(tmp_path / "state" / "scenario-slow-1")):
        assert selector.directory().name == "scenario-slow-1"
        (tmp_path / "lab.toml").write_text(GOOD)
        with pytest.raises(Failure) as raised:
            selector.directory()
        assert raised.value.status is Exit.NOT_FOUND


def test_ambiguous_guest_cluster_name_selects_the_running_one_or_fails(tmp_path: Path) -> None:
    one, two = stop(tmp_path, "ONE"), stop(tmp_path, "TWO")
    for directory in (one, two):
        directory.nested_dir("GUESTS").make()

    def chosen(lab: str, stopped: bool = False) -> Path:
        return LabSelector(lab, tmp_path, False, "").directory(stopped).path

    def run(*directories: LabDir) -> None:
        for directory in directories:
            (directory.path / RECORD).write_text('{"version": 99}')

    run(two, two.nested_dir("GUESTS"))
    assert chosen("guests") == two.nested_dir("GUESTS").path
    run(one, one.nested_dir("GUESTS"))
    with pytest.raises(Failure, match="more than one guest cluster is named 'GUESTS'") as several:
        chosen("GUESTS")
    assert "ONE/GUESTS, TWO/GUESTS" in several.value.remedy
    assert chosen("two/guests") == two.nested_dir("GUESTS").path
    with pytest.raises(Failure, match="no lab 'other'") as unknown:
        chosen("other")
    assert unknown.value.remedy.startswith("known labs: ONE, TWO, ONE/GUESTS, TWO/GUESTS;")
    stop(tmp_path, "GUESTS")
    assert chosen("GUESTS", stopped=True) == tmp_path / "GUESTS", "a host lab takes precedence"


@pytest.mark.system
def test_down_on_guest_cluster_suggests_its_host_lab(hvc: Hvc) -> None:
    """The suggested command must not get a second --lab."""
    directory = stop(hvc.folder / "state" / "hvcluster", "ONE")
    directory.nested_dir("GUESTS").make()
    refused = hvc("down", "--lab", "GUESTS")
    assert refused.returncode == Exit.REFUSED
    assert "`hvc down --lab ONE`" in refused.stderr


@pytest.mark.system
def test_lab_with_unreadable_record_can_be_listed_and_purged(hvc: Hvc) -> None:
    directory = stop(hvc.folder / "state" / "hvcluster", "OLD")
    (directory.path / RECORD).write_text('{"version": 99}')
    assert "OLD" in hvc("labs", "--local").stdout
    assert hvc("down", "--purge").returncode == Exit.OK
    assert not directory.path.exists()


def test_ports_stay_reserved_while_their_process_is_dead(tmp_path: Path) -> None:
    """If another lab took a killed node's port, the node could not restart.

    Stopped labs and labs with an unreadable record reserve no ports.
    """
    directories = [LabDir(tmp_path / name) for name in ("ONE", "TWO")]
    for directory in directories:
        directory.make()
        runtime = plan.runtime_of(lab_files.read(lab_files.HOST_CLUSTER), directory, False, 0, 0, "")
        directory.save(runtime)
    LabDir(tmp_path / "OLD").make()
    (tmp_path / "OLD" / RECORD).write_text('{"version": 99}')
    one, two = (directory.load() for directory in directories)
    assert one is not None
    assert two is not None
    ports = {record.spec.port for record in one.processes}
    assert len(ports) == len(one.processes)
    assert plan.ports_of_other_labs(directories[1]) == ports
    assert ports.isdisjoint(record.spec.port for record in two.processes)
    directories[0].forget()
    assert plan.ports_of_other_labs(directories[1]) == set()


@pytest.mark.parametrize(
    ("change", "votes", "witness"),
    [
        ("", 3, 1),
        ("weight = 0", 1, 0),
        ("[witness]", 1, 0),
        ('profile = "ws2012"\n', 3, 1),
        ('profile = "ws2008r2"\nnode = 3', 4, 1),
        ("node = 3", 3, 0),
    ],
)
@pytest.mark.conforms("node-weight", "dynamic-witness")
def test_initial_votes_depend_on_dynamic_witness(change: str, votes: int, witness: int) -> None:
    """A dynamic witness keeps the total odd. In older versions and with static quorum, the witness always votes."""
    text = GOOD
    if change.startswith("weight"):
        text = text.replace('name = "A"', 'name = "A"\nweight = 0')
    if change == "[witness]":
        text = text.replace("[witness]\nlun = 1\n", "")
    if change.startswith("profile"):
        text = text.replace('name = "C1"', 'name = "C1"\n' + change.partition("\n")[0])
    if change.endswith("node = 3"):
        text += '[[node]]\nname = "C"\n'
    assert votes_at_start(lab_file.parse(text)) == (votes, witness)


def test_check_prints_counts_and_quorum(tmp_path: Path) -> None:
    file = tmp_path / "x.toml"
    file.write_text(GOOD)
    output = CliRunner().invoke(lab_commands.check, [str(file)]).output
    assert "2 nodes, 1 VM\n" in output
    assert "2 of 3 votes needed, NodeAndDiskMajority, witness LUN 1 (vote 1)" in output
    assert (count(0, "VM"), count(1, "process", "processes")) == ("0 VMs", "1 process")


@pytest.mark.parametrize(("name", "remedy"), [("lab.tmol", "lab.toml?"), ("shop.toml", "`hvc new lab")])
def test_missing_lab_file_suggests_a_similar_one_or_a_new_one(name: str, remedy: str, tmp_path: Path) -> None:
    (tmp_path / "lab.toml").write_text(GOOD)
    with pytest.raises(Failure) as raised:
        lab_commands.read_lab(tmp_path / name)
    assert remedy in raised.value.remedy


def test_error_for_a_vm_without_storage_names_both_kinds() -> None:
    with pytest.raises(lab_file.LabInvalid, match=r"no storage.*\[\[lun]].*\[\[volume]]"):
        lab_file.parse(GOOD + '[[vm]]\nname = "New"\n')


class Fake:
    """A fake driver with one node, on which every operation succeeds."""

    hosts = None

    async def members(self) -> tuple[LabMember, ...]:
        return (LabMember("HyperV-1", ProcessRole.NODE, ProcessState.RUNNING, NodeId(1)),)

    async def kill(self, name: str) -> None:
        return None


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        ((), "hvc start HyperV-1"),
        (("--compose",), "hvc start HyperV-1 --compose"),
        (("--compose", "--project", "mine"), "hvc start HyperV-1 --compose --project mine"),
        (("--project", "mine"), "hvc start HyperV-1 --compose --project mine"),
        (("--lab", "TWO"), "hvc start HyperV-1 --lab TWO"),
    ],
)
def test_hints_select_the_same_lab(monkeypatch: pytest.MonkeyPatch, arguments: tuple[str, ...], hint: str) -> None:
    monkeypatch.setattr(LabSelector, "driver", lambda _: Fake())
    done = CliRunner().invoke(faults.kill, ["1", *arguments])
    assert done.output == f"HyperV-1 killed; start it again: {hint}\n"

    @click.command()
    @lab_options
    def refuse(selector: LabSelector) -> None:
        raise Failure(
            Exit.REFUSED,
            "no",
            "try `hvc start HyperV-1`, `hvc resume 1`, or `docker compose up`, or `hvc up`",
        )

    failed = CliRunner().invoke(refuse, list(arguments)).exception
    assert isinstance(failed, Failure)
    options = hint.removeprefix("hvc start HyperV-1")
    assert failed.remedy == f"try `{hint}`, `hvc resume 1{options}`, or `docker compose up`, or `hvc up`"


def test_hints_from_a_container_get_a_prefix() -> None:
    """Users of the compose project have `docker compose`, but no local `hvc`."""
    selector = LabSelector(None, None, compose=False, project="hvcluster")
    assert selector.qualify("try `hvc start 1`, or `make`", "there ") == "try `there hvc start 1`, or `make`"
