"""Stored state survives damage, name collisions and concurrent commands; only what the user named is deleted."""

import asyncio
import json
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import time
import urllib.request
import zlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from frontends.cli.terminal.options import LabSelector
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.lab import lab_file
from node.state.fact_log import FactLog
from node.state.initial_state import StateOrigin, load_initial_state
from node.state.store import CorruptState
from orchestrator.driver import applied, ownership, processes, stored
from orchestrator.driver.state import RECORD, LabDir, labs, marked
from orchestrator.launch import launcher
from runtime.process import logs, termination
from runtime.process.process_table import start_time
from san.target.backing_store import Media, MediaError
from san.target.command_journal import CommandJournal
from tests.support.hvc import Hvc

LAB = """
cluster = { name = "demo-1", timing = "lab" }
node = [{ name = "HyperV-1" }, { name = "HyperV-2" }, { name = "HyperV-3" }]
lun = [{ id = 1, size = "1 MiB" }, { id = 2, size = "1 MiB" }]
witness = { lun = 1 }
vm = [{ name = "D1", lun = 2, owner = "HyperV-1" }]
"""
TIMEOUT_S = 60.0
RECORD_TEXT = b"keep-me"


def directory_of(hvc: Hvc, name: str = "demo-1") -> LabDir:
    return LabDir(hvc.folder / "state" / "hvcluster" / name)


def has_record(directory: LabDir) -> bool:
    return RECORD_TEXT in (directory.data("array") / "lun-2.blocks").read_bytes()


def checksums(folder: Path) -> dict[Path, int]:
    """Return a checksum of every file except process logs, to which a failed start appends."""
    return {
        path: zlib.crc32(path.read_bytes()) for path in folder.rglob("*") if path.is_file() and path.suffix != ".log"
    }


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The working directory of a stopped lab whose VM has one acknowledged record."""
    hvc = Hvc(tmp_path_factory.mktemp("original"))
    (hvc.folder / "lab.toml").write_text(LAB)
    try:
        started = hvc("up")
        assert started.returncode == Exit.OK, started.stderr
        urllib.request.urlopen(re.findall(r"http://\S+", started.stdout)[0] + "append", RECORD_TEXT).close()
    finally:
        asyncio.run(launcher.down(directory_of(hvc)))
    assert has_record(directory_of(hvc))
    (directory_of(hvc).path / ownership.FILE).unlink()  # each test starts a copy, from another folder
    return hvc.folder


@pytest.fixture
def hvc(original: Path, tmp_path: Path) -> Iterator[Hvc]:
    """`hvc` with a private copy of the stopped lab."""
    shutil.copytree(original, tmp_path, dirs_exist_ok=True)
    made = Hvc(tmp_path)
    ownership.save(directory_of(made).path, ownership.OwningFile(str(tmp_path / "lab.toml"), started_in=str(tmp_path)))
    yield made
    asyncio.run(launcher.down(directory_of(made)))


def from_another_version(path: Path) -> None:
    data = path.read_bytes()
    if path.suffix == ".sqlite":
        data = data[:60] + (99).to_bytes(4) + data[64:]  # PRAGMA user_version
    elif path.suffix in (".json", ".jsonl"):
        data = data.replace(b"{", b'{"key_of_another_version":1,')
    elif path.name == "format":
        data = b"99"
    else:
        data = data[:4] + b"\xff\xff\xff\xff" + data[8:]
    path.write_bytes(data)


DAMAGES: dict[str, Callable[[Path], None]] = {
    "missing": Path.unlink,
    "empty": lambda path: os.truncate(path, 0),
    "truncated": lambda path: os.truncate(path, path.stat().st_size // 2),
    "another version": from_another_version,
}
REFUSED = {
    "format": {"empty", "truncated", "another version"},
    "cluster.json": set(DAMAGES),
    "applied.json": set(DAMAGES),
    "array.sqlite": set(DAMAGES),
    "lun-1.blocks": {"missing", "empty", "truncated"},
    "lun-2.blocks": {"missing", "empty", "truncated"},
    "journal.0": {"another version"},
    "clusdb.sqlite-wal": set(DAMAGES),
    "clusdb.sqlite": set(DAMAGES),
}
"""Damage that must be refused. Any other damage may be recovered from."""


def files_to_damage(lab: Path) -> list[Path]:
    """Return the relative paths of a lab's files. HyperV-1 represents all three nodes."""
    files = sorted(path.relative_to(lab) for path in checksums(lab))
    return [file for file in files if not {"HyperV-2", "HyperV-3"} & set(file.parts)]


async def open_node(directory: LabDir) -> None:
    """Open the state of HyperV-1 as the node does when it starts."""
    definition = stored.cluster(directory)
    assert definition is not None
    data = directory.data("HyperV-1")
    beginning = load_initial_state(data, directory.marker("HyperV-1"), definition, NodeId(1), power_loss_safe=False)
    assert beginning.origin is StateOrigin.KEPT
    assert beginning.state.term > 1, "the node has not forgotten the election"
    assert directory.marker("HyperV-1").exists()
    beginning.store.close()
    FactLog(data, logs.get()).close()


def open_array(directory: LabDir) -> None:
    Media(directory.data("array"), power_loss_safe=False).close()
    CommandJournal(directory.data("array")).close()


@pytest.mark.system
@pytest.mark.parametrize("damage", DAMAGES)
def test_damage_to_any_file_is_refused_untouched_or_recovered(hvc: Hvc, original: Path, damage: str) -> None:
    """Each file of a stopped lab in turn: the error names the file and nothing changed, or all data is still there."""
    source, directory = directory_of(Hvc(original)).path, directory_of(hvc)
    files = files_to_damage(source)
    assert set(REFUSED) <= {file.name for file in files}
    for file in files:
        directory.purge()
        shutil.copytree(source, directory.path)
        DAMAGES[damage](directory.path / file)
        before = checksums(directory.path)
        try:
            stored.check(lab_file.parse(LAB), directory)
            applied.load(directory.path)
            open_array(directory) if "array" in file.parts else asyncio.run(open_node(directory))
        except (Failure, MediaError, CorruptState) as error:
            message = str(error)
        else:
            assert damage not in REFUSED.get(file.name, ()), file
            assert has_record(directory), file
            continue
        assert file.name in message
        assert checksums(directory.path) == before, file


@pytest.mark.system
@pytest.mark.nightly
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("damage", DAMAGES)
def test_up_reports_or_recovers_from_damage_to_any_file(hvc: Hvc, original: Path, damage: str) -> None:
    """Like the previous test, but through `hvc up` and real processes."""
    source, directory = directory_of(Hvc(original)).path, directory_of(hvc)
    for file in files_to_damage(source):
        directory.purge()
        shutil.copytree(source, directory.path)
        DAMAGES[damage](directory.path / file)
        done = hvc("up")
        asyncio.run(launcher.down(directory))
        assert done.returncode == Exit.OK or (done.returncode == Exit.REFUSED and file.name in done.stderr), done.stderr
        assert not any("Traceback" in log.read_text() for log in directory.path.glob("logs/*.log")), file
        assert file.name == "lun-2.blocks" or has_record(directory)


@pytest.mark.system
@pytest.mark.parametrize(
    ("file", "damage"), [("data/array/array.sqlite", "empty"), ("cluster.json", "another version")]
)
def test_up_refuses_damaged_state_and_changes_nothing(hvc: Hvc, file: str, damage: str) -> None:
    """An empty array database does not erase the LUNs, and an unreadable definition is not overwritten."""
    directory = directory_of(hvc)
    DAMAGES[damage](directory.path / file)
    before = checksums(directory.path)
    done = hvc("up")
    assert done.returncode == Exit.REFUSED
    assert str(directory.path / file) in done.stderr
    assert "--fresh" in done.stderr
    assert checksums(directory.path) == before
    assert marked(directory.path) == []


@pytest.mark.system
def test_a_missing_array_directory_is_not_a_new_array(hvc: Hvc) -> None:
    """The array cannot notice this itself, and would serve blank LUNs."""
    shutil.rmtree(directory_of(hvc).data("array"))
    with pytest.raises(Failure, match=r"array\.sqlite cannot be used: the file is missing"):
        stored.check(lab_file.parse(LAB), directory_of(hvc))


@pytest.mark.system
@pytest.mark.parametrize("content", [b"", b'3\n{"challenger":'])
def test_a_damaged_witness_file_is_named(hvc: Hvc, content: bytes) -> None:
    """Otherwise the cluster would run without its witness, and no message would name the file."""
    directory = directory_of(hvc)
    definition = stored.cluster(directory)
    assert definition is not None
    file = directory.data("witness") / definition.id / "witness.log"
    file.parent.mkdir(parents=True)
    file.write_bytes(content)
    with pytest.raises(Failure, match=r"witness\.log cannot be used"):
        stored.check(lab_file.parse(LAB), directory)


@pytest.mark.system
def test_a_missing_witness_file_is_not_a_new_witness(hvc: Hvc) -> None:
    """The check names the file, and passes once the user has removed the file's folder."""
    directory = directory_of(hvc)
    definition = stored.cluster(directory)
    assert definition is not None
    folder = directory.data("witness") / definition.id
    folder.mkdir(parents=True)
    with pytest.raises(Failure, match=r"witness\.log cannot be used: the file is missing"):
        stored.check(lab_file.parse(LAB), directory)
    folder.rmdir()
    stored.check(lab_file.parse(LAB), directory)


@pytest.mark.system
def test_a_process_without_file_descriptors_still_reports_why_it_exits(tmp_path: Path) -> None:
    """An uncaught exception becomes the termination message, and writing it opens no file."""
    file = tmp_path / "exit"
    termination.prepare(file)
    code = (
        "import pathlib, resource, sys; from runtime.process import termination\n"
        "termination.install(pathlib.Path(sys.argv[1]))\n"
        "resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0)); open(sys.argv[1])"
    )
    subprocess.run([sys.executable, "-c", code, file], capture_output=True, check=False)
    assert "Too many open files" in termination.read(file)


@pytest.mark.system
def test_a_failed_node_reports_why_and_the_others_run(hvc: Hvc) -> None:
    """`hvc status` shows a damaged store, and a refused write even though the log could not be written either."""
    directory = directory_of(hvc)
    os.truncate(directory.data("HyperV-1") / "clusdb.sqlite", 0)
    done = hvc("up")
    assert done.returncode == Exit.REFUSED
    assert "--rejoin-empty" in done.stderr
    status = json.loads(hvc("status", "--json").stdout)
    by_name = {process["name"]: process for process in status["processes"]}
    assert [name for name, process in by_name.items() if process["state"] == "dead"] == ["HyperV-1"]
    assert "clusdb.sqlite cannot be used: the file is empty" in by_name["HyperV-1"]["reason"]
    assert status["groups"][0]["state"] == "ONLINE"
    assert hvc("start", "HyperV-1", "--rejoin-empty").returncode == Exit.OK
    assert hvc("status", "--wait", str(TIMEOUT_S)).returncode == Exit.OK

    resource.prlimit(by_name["HyperV-3"]["pid"], resource.RLIMIT_FSIZE, (0, 0))  # make every file write fail
    hvc("drain", "HyperV-2", "--pause-only")  # every node must save this
    deadline = time.monotonic() + TIMEOUT_S
    while "HyperV-3 is dead" not in (line := hvc("status", "--check").stdout):
        assert time.monotonic() < deadline, line
    assert re.search(r"HyperV-3 is dead \(.*(disk I/O error|File too large)", line)


@pytest.mark.system
def test_concurrent_commands_do_not_interfere(hvc: Hvc) -> None:
    """The later of two concurrent `up`s finds the lab running or is refused, and two `start`s start one process."""
    directory = directory_of(hvc)
    with ThreadPoolExecutor() as pool:
        first, second = sorted(done.returncode for done in pool.map(hvc, ["up", "up"]))
    assert (first, second in (Exit.OK, Exit.REFUSED)) == (Exit.OK, True)
    assert hvc("up", "--foreground").returncode == Exit.REFUSED
    shutil.copytree(directory.path, directory_of(hvc, "copy").path)
    assert asyncio.run(launcher.down(directory_of(hvc, "copy"), purge=True)) == 0
    assert asyncio.run(launcher.down(directory, only_own=True)) == 0

    async def start_twice() -> None:
        first, second = (LabSelector(None, directory.path.parent, False, "").driver() for _ in range(2))
        await first.kill("HyperV-3")
        await asyncio.gather(first.start("HyperV-3"), second.start("HyperV-3"))

    asyncio.run(start_twice())
    assert hvc("status", "--wait", str(TIMEOUT_S)).returncode == Exit.OK

    (directory.path / RECORD).write_text("")
    for command in ("status", "up"):
        done = hvc(command)
        assert (done.returncode, "`hvc down --lab demo-1`" in done.stderr) == (Exit.REFUSED, True), done.stderr
    (directory.path / RECORD).unlink()
    assert "is already running" in hvc("up").stderr
    assert hvc("down", "--lab", "demo-1").returncode == Exit.OK
    assert marked(directory.path) == []
    assert has_record(directory)


@pytest.mark.system
def test_down_during_up_stops_the_whole_lab(hvc: Hvc) -> None:
    """`down` waits until all processes are started, so none is started after it has returned."""
    directory = directory_of(hvc)
    with ThreadPoolExecutor() as pool:
        starting = pool.submit(hvc, "up")
        while not directory.is_started and not starting.done():
            time.sleep(0.01)
        assert asyncio.run(launcher.down(directory)) >= 7
        assert "Traceback" not in starting.result().stderr
        assert starting.result().returncode in (Exit.OK, Exit.NOT_FOUND)
    assert marked(directory.path) == []


@pytest.mark.system
def test_down_returns_after_unrecorded_processes_have_exited(tmp_path: Path) -> None:
    """A process that is only found by its mark has released its files and ports when `down` returns."""
    directory = LabDir(tmp_path)
    code = "import time; memory = b'x' * 200_000_000; print(flush=True); time.sleep(600)"  # slow to tear down
    with subprocess.Popen(
        [sys.executable, "-c", code], env=processes.environment(directory), stdout=subprocess.PIPE
    ) as child:
        assert child.stdout is not None
        child.stdout.readline()
        assert asyncio.run(launcher.down(directory)) == 1
        assert start_time(child.pid) == 0
    assert child.returncode == -signal.SIGKILL


@pytest.mark.system
def test_demos_remove_only_abandoned_demos(hvc: Hvc) -> None:
    """A user's lab named demo-1 stays, and so do foreign directories and a demo that is starting."""
    home = directory_of(hvc).path.parent
    abandoned, starting = LabDir(home / "demo.1"), LabDir(home / "demo.2")
    abandoned.make()
    starting.make()
    (home / "demo.3").mkdir()
    with asyncio.run(starting.lock()):
        own = launcher.demo_directory(home)
    assert sorted(path.name for path in home.iterdir()) == ["demo-1", "demo.2", "demo.3"]
    assert has_record(directory_of(hvc))
    with pytest.raises(lab_file.LabInvalid):
        lab_file.parse(LAB.replace("demo-1", own.name))


@pytest.mark.parametrize("name", ["array", "SAN", "switch", "witness", "bus-A", "bus-b", "console"])
def test_a_node_cannot_have_the_name_of_another_process(name: str) -> None:
    """The node would share a directory, a log or a record entry with that process."""
    with pytest.raises(lab_file.LabInvalid, match="is reserved"):
        lab_file.parse(LAB.replace("HyperV-3", name))


def test_a_foreign_directory_is_never_a_lab(tmp_path: Path) -> None:
    """With `--state .`, a project directory may have the cluster's name, and even a cluster.json."""
    directory = LabDir(tmp_path / "demo-1")
    directory.data("mine").mkdir(parents=True)
    directory.definition.write_text("{}")
    with pytest.raises(Failure, match="exists and is not a lab"):
        asyncio.run(launcher.up(lab_file.parse(LAB), directory, launcher.StartOptions(fresh=True)))
    assert directory.data("mine").exists()
    assert labs(tmp_path) == []


@pytest.mark.system
def test_names_that_differ_by_case_never_select_the_wrong_lab(hvc: Hvc) -> None:
    """A second such lab is refused. Where two exist already, only the exact name selects one."""
    lower, upper = directory_of(hvc), directory_of(hvc, "DEMO-1")
    with pytest.raises(Failure, match="only by case"):
        asyncio.run(launcher.up(lab_file.parse(LAB.replace("demo", "DEMO")), upper, launcher.StartOptions()))
    shutil.copytree(lower.path, upper.path)
    for directory in (lower, upper):
        assert LabSelector(directory.name, lower.path.parent, False, "").directory(stopped=True).path == directory.path
    for name, status in (("Demo-1", Exit.USAGE), ("..", Exit.NOT_FOUND), ("", Exit.NOT_FOUND)):
        with pytest.raises(Failure) as raised:
            LabSelector(name, lower.path.parent, False, "").directory(stopped=True)
        assert raised.value.status is status


@pytest.mark.system
def test_purge_without_a_name_removes_only_the_lab_of_this_directory(hvc: Hvc) -> None:
    """While another lab runs, `hvc down --purge` beside the lab file of a stopped lab is ambiguous."""
    other = directory_of(hvc, "OTHER")
    other.make()
    (other.path / RECORD).write_text("")
    assert hvc("down", "--purge").returncode == Exit.USAGE
    assert other.is_started
    other.forget()
    assert hvc("down", "--purge").returncode == Exit.OK
    assert not directory_of(hvc).path.exists()


@pytest.mark.system
@pytest.mark.parametrize(
    "command",
    [
        "explain lab.toml --scenario ./lab.toml",
        "explain lab.toml --html ./lab.toml",
        "assess lab.toml --html lab.toml",
        "assess --html lab.toml",
        "cluster test --report lab.toml",
        "compose definition lab.toml lab.toml",
    ],
)
def test_an_output_never_overwrites_its_input(hvc: Hvc, command: str) -> None:
    done = hvc(*command.split())
    assert (done.returncode, "would be overwritten" in done.stderr) == (Exit.USAGE, True)
    assert (hvc.folder / "lab.toml").read_text() == LAB
