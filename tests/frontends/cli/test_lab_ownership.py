"""A local lab belongs to its lab file, and commands in a folder act on that folder's lab."""

import json
import re
import shlex
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from frontends.cli.terminal.options import LabSelector
from model.errors import Exit, Failure
from orchestrator.driver import ownership
from orchestrator.driver.ownership import LabClaim, OwningFile
from orchestrator.driver.state import RECORD, LabDir
from tests.support.hvc import Hvc
from tests.support.timing import patient

LAB = 'cluster = { name = "SAME", timing = "lab" }\nnode = [{ name = "HV1" }]\nlun = [{ id = 1, size = "16 MiB" }]\n'
THESIS = 'vm = [{ name = "Thesis", lun = 1, boot_delay_ms = 0 }]\n'


def in_folder(root: Hvc, name: str, text: str = "") -> Hvc:
    """Return `hvc` for a folder that shares the labs of `root`. `text` is its lab.toml."""
    hvc = Hvc(root.folder / name)
    hvc.environment = root.environment
    hvc.folder.mkdir(exist_ok=True)
    if text:
        (hvc.folder / "lab.toml").write_text(patient(text))
    return hvc


def ok(hvc: Hvc, command: str) -> str:
    done = hvc(*shlex.split(command))
    assert done.returncode == Exit.OK, done.stderr
    return done.stdout


def remedy_for_up(hvc: Hvc) -> str:
    refused = hvc("up")
    assert refused.returncode == Exit.REFUSED
    (command,) = re.findall("`hvc ([^`]*)`", refused.stderr)
    return str(command)


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Hvc]:
    hvc = Hvc(tmp_path)
    yield hvc
    for name in ("SAME", "OTHER"):
        hvc("down", "--purge", "--lab", name)


@pytest.mark.system
def test_file_of_another_folder_neither_edits_nor_deletes_the_lab(root: Hvc) -> None:
    first = in_folder(root, "first", LAB + THESIS)
    second = in_folder(root, "second", LAB)

    def assert_refused(*commands: str) -> None:
        for command in commands:
            done = second(*command.split())
            assert done.returncode != Exit.OK, command
            assert str(first.folder / "lab.toml") in done.stderr, command

    ok(first, "up")
    assert "Thesis" in ok(second, remedy_for_up(second))
    assert_refused("up", "up --fresh", "up --dry-run", "down", "down --purge", "kill HV1", "remove vm Thesis")
    assert root("down", "--purge").returncode == Exit.USAGE
    ok(first, "down")
    assert_refused("up", "up --fresh", "up --dry-run", "up --foreground", "down --purge")

    ok(first, "up")
    ok(in_folder(root, "second", LAB.replace("SAME", "OTHER")), "up")
    assert "OTHER" in ok(second, "down --purge")
    assert_refused("down --purge")
    assert ok(first, "get vm -o name").split() == ["Thesis"]


@pytest.mark.system
def test_printed_remedies_follow_a_moved_folder_and_replace_a_damaged_record(root: Hvc) -> None:
    first = in_folder(root, "first", LAB + THESIS)
    ok(first, "up")
    ok(first, "add checkpoint Thesis --name Draft")
    first.folder.rename(root.folder / "moved")
    moved = in_folder(root, "moved")
    ok(moved, remedy_for_up(moved))
    assert json.loads(ok(root, "labs --local --json"))[0]["file"] == str(moved.folder / "lab.toml")
    ok(moved, "down")
    (root.folder / "state/hvcluster/SAME" / ownership.FILE).write_text("")
    ok(moved, remedy_for_up(moved))
    assert "Draft" in ok(moved, "get checkpoint")
    shutil.copytree(moved.folder, first.folder)
    assert first("up").returncode == Exit.REFUSED


@pytest.mark.system
def test_lab_without_a_record_goes_to_one_of_two_files_that_start_it_at_once(root: Hvc) -> None:
    folders = [in_folder(root, name, LAB) for name in ("first", "second")]
    for _ in ("new", "from an earlier version"):
        with ThreadPoolExecutor() as pool:
            statuses = list(pool.map(lambda hvc: hvc("up").returncode, folders))
        assert sorted(statuses) == [Exit.OK, Exit.REFUSED]
        ok(folders[statuses.index(Exit.OK)], "down")
        (root.folder / "state/hvcluster/SAME" / ownership.FILE).unlink()


def started(home: Path, name: str, owner: OwningFile) -> LabDir:
    directory = LabDir(home / name)
    directory.make()
    directory.marker("HV1").touch()
    (directory.path / RECORD).touch()
    ownership.save(directory.path, owner)
    return directory


def test_symbolic_links_lead_to_the_same_file_but_a_hard_link_is_a_copy(tmp_path: Path) -> None:
    file = in_folder(Hvc(tmp_path), "first", LAB).folder / "lab.toml"
    (tmp_path / "folder").symlink_to(file.parent)
    (tmp_path / "link.toml").symlink_to(file)
    (tmp_path / "lab.toml").hardlink_to(file)
    owner = OwningFile(str(file))
    assert owner.is_file(tmp_path / "folder/lab.toml")
    assert owner.is_file(tmp_path / "link.toml")
    assert not owner.is_file(tmp_path / "lab.toml")


def test_example_keeps_its_lab_in_another_installation_but_a_copy_is_refused(tmp_path: Path) -> None:
    lab = started(tmp_path, "TWO", OwningFile("/old/two-nodes.toml", "two-nodes"))
    LabClaim(OwningFile("/new/two-nodes.toml", "two-nodes"), (), adopts=False).check(lab)
    with pytest.raises(Failure, match="the example two-nodes"):
        LabClaim(OwningFile("/mine/two-nodes.toml"), (), adopts=False).check(lab)


def test_command_selects_the_lab_of_its_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    home = tmp_path / "state"

    def selected(folder: str) -> str | Exit:
        monkeypatch.chdir(in_folder(Hvc(tmp_path), folder).folder)
        try:
            return LabSelector(None, home, False, "").directory().name
        except Failure as error:
            return error.status

    for name in ("one", "two"):
        started(home, name, OwningFile(str(in_folder(Hvc(tmp_path), name, LAB).folder / "lab.toml")))
    assert [selected(folder) for folder in ("one", "two", "two/below", "empty")] == ["one", "two", "two", Exit.USAGE]
    LabDir(home / "two").forget()
    assert [selected(folder) for folder in ("two", "two/below", "empty")] == [Exit.NOT_FOUND, Exit.NOT_FOUND, "one"]
    (tmp_path / "empty/shop.toml").write_text(LAB)
    assert selected("empty") == Exit.NOT_FOUND
    started(home, "example", OwningFile("/installed/two-nodes.toml", "two-nodes", str(tmp_path / "two")))
    assert selected("two") == "example"


def test_lab_without_a_record_is_erased_only_by_a_file_that_adopts_it(tmp_path: Path) -> None:
    file = OwningFile("/mine/lab.toml")
    lab = started(tmp_path, "OLD", file)
    (lab.path / ownership.FILE).unlink()
    with pytest.raises(Failure) as refused:
        LabClaim(file, ("hvc", "up"), adopts=False, erases=True).check(lab)
    assert "`hvc up --adopt --fresh`" in refused.value.remedy
    LabClaim(file, ("hvc", "up"), adopts=True, erases=True).check(lab)
    LabClaim(file, ("hvc", "up"), adopts=False).check(lab)
