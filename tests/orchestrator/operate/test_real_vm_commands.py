"""`hvc exec`, `hvc guests` and the clock, with two guests from one image of `hvc vhd build`."""

import json
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from chaoshvcluster import labs
from hvcluster_client import Lab
from model.errors import Exit
from orchestrator.images.application import Application
from orchestrator.images.build import MIB, build
from runs.verdict.application import KEEPS_WRITES
from runs.verdict.conduct import TESTED
from tests.clients.docstring_examples import NEED_IMAGES, check_example
from tests.frontends.cli import preloaded
from tests.orchestrator.images.root_trees import write_root
from tests.programs import IMAGE_BUILDER
from tests.support.hvc import Hvc
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.needs(*IMAGE_BUILDER)]

LAB = """
cluster = { name = "EXEC" }
node = [{ name = "HV-1" }]
lun = [{ id = 2, size = "1 GiB" }]
volume = [{ name = "Volume1", lun = 2 }]
"""
VM = """
[[vm]]
name = "{name}"
volume = "Volume1"
image = "app.raw"
memory = "128 MiB"
time_sync = {time_sync}
ports = [7]
readiness = {{ expect = "ready" }}
"""
PAUSE_S = 10
CLIENT = """
from pathlib import Path
PORT = 8
def add(address, value):
    with Path("values").open("a") as file:
        print(value, file=file)
def read(address):
    return [int(value) for value in Path("values").read_text().split()]
"""
# Each member keeps its own values, and a read collects those of the members that reply.
UNREPLICATED_CLIENT = """
import socket
from pathlib import Path
def replies(host, port):
    try:
        with socket.create_connection((host, port), timeout=3) as connection:
            return bool(connection.recv(5))
    except OSError:
        return False
def add(address, value):
    assert replies(*address)
    with Path("members", str(address[1])).open("a") as file:
        print(value, file=file)
def read(address):
    files = [file for file in Path("members").iterdir() if replies(address[0], int(file.name))]
    return [value for file in files for value in file.read_text().split()]
"""


@pytest.fixture(scope="module")
def hvc(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hvc]:
    """Only the guest `one` has time synchronization."""
    folder = tmp_path_factory.mktemp("exec")
    write_root(folder / "root.tar", b"\necho $$ > /dev/shm/pid\nexec nc -ll -p 7 -e /bin/busybox echo ready\n")
    build(
        str(folder / "root.tar"),
        folder / "app.raw",
        Application(("sleep",), ("A=b c",), folder="/srv"),
        64 * MIB,
        print,
    )
    vms = VM.format(name="one", time_sync="true") + VM.format(name="two", time_sync="false")
    (folder / "lab.toml").write_text(LAB + vms)
    hvc = Hvc(folder)
    try:
        ok(hvc, "up", "--trust")
        yield hvc
    finally:
        hvc("down", "--purge")


def ok(hvc: Hvc, *arguments: str) -> str:
    done = hvc(*arguments, timeout=300)
    assert done.returncode == 0, done.stderr
    return done.stdout


def shell(hvc: Hvc, vm: str, script: str) -> str:
    return ok(hvc, "exec", vm, "--", "sh", "-c", script).strip()


def lag_s(hvc: Hvc, vm: str) -> float:
    """Return how far a guest's clock is behind at least. A slow reply cannot raise the result."""
    asked_s = time.time()
    return asked_s - int(shell(hvc, vm, "date +%s"))


def test_command_has_its_input_outputs_status_and_the_applications_environment(hvc: Hvc) -> None:
    given = bytes(range(256)) * 1024
    command = [preloaded.PROGRAM, "exec", "one", "--", "sh", "-c", 'cat; echo "$PWD $A" >&2; exit 3']
    done = subprocess.run(command, input=given, capture_output=True, cwd=hvc.folder, env=hvc.environment, check=False)
    assert (done.returncode, done.stderr, done.stdout) == (3, b"/srv b c\n", given)


def test_clock_steps_after_a_pause_only_with_time_synchronization(hvc: Hvc) -> None:
    ok(hvc, "guests", "pause", "all")
    assert hvc("exec", "one", "--", "true").returncode == Exit.REFUSED
    time.sleep(PAUSE_S)
    ok(hvc, "guests", "resume", "all")
    until(lambda: lag_s(hvc, "one") < PAUSE_S / 2)
    assert lag_s(hvc, "two") > PAUSE_S / 2


def test_clock_steps_after_a_restore(hvc: Hvc) -> None:
    ok(hvc, "power", "one", "save")
    time.sleep(PAUSE_S)
    ok(hvc, "power", "one", "start")
    ok(hvc, "wait", "one")
    until(lambda: lag_s(hvc, "one") < PAUSE_S / 2)


def test_split_separates_guests_on_one_host_but_not_their_clients(hvc: Hvc) -> None:
    ping = ("exec", "one", "--", "ping", "-c", "2", "-W", "2", "two")
    ok(hvc, *ping)
    ok(hvc, "guests", "split", "two")
    assert hvc(*ping).returncode == 1
    assert json.loads(hvc("status", "--json").stdout)["separated_guests"] == [["two", "one"]]
    ok(hvc, "wait", "two")
    ok(hvc, "heal", "all", "guests")
    until(lambda: hvc(*ping).returncode == 0)


def test_chaos_cannot_pass_if_an_operator_heals_its_split(hvc: Hvc) -> None:
    aim = ("--kind", "split-guests", "--target", "all", "--hold", "15", "--json")
    with subprocess.Popen(
        [preloaded.PROGRAM, "chaos", *aim], cwd=hvc.folder, env=hvc.environment, stdout=subprocess.PIPE
    ) as chaos:
        until(lambda: json.loads(hvc("status", "--json").stdout)["separated_guests"])
        ok(hvc, "heal", "all", "guests")
        verdict = json.loads(chaos.communicate()[0])
    assert [check["name"] for check in verdict["checks"] if check["outcome"] == "inconclusive"] == [TESTED]


def test_pause_of_all_reaches_the_guests_behind_a_client_but_resumes_none_that_was_paused(
    hvc: Hvc, tmp_path: Path
) -> None:
    (tmp_path / "app.raw").hardlink_to(hvc.folder / "app.raw")
    web, db, idle = (VM.format(name=name, time_sync="true") for name in ("web", "db", "idle"))
    (tmp_path / "lab.toml").write_text(LAB + web.replace("[7]", "[7, 8]") + db + idle)
    (tmp_path / "client.py").write_text(CLIENT)
    (tmp_path / "values").touch()
    tiers = Hvc(tmp_path)
    try:
        ok(tiers, "up", "--trust")
        ok(tiers, "guests", "pause", "idle")
        aim = ("--kind=pause-guests", "--target=all", "--hold=3")
        verdict = json.loads(ok(tiers, "chaos", "--client=client.py", *aim, "--json"))
        assert max(verdict["clients"]["db"]["gaps_s"]) >= 2
        assert tiers("exec", "idle", "--", "true").returncode == Exit.REFUSED
    finally:
        tiers("down", "--purge")


def test_values_that_only_a_paused_member_has_keep_a_run_from_passing(hvc: Hvc) -> None:
    (hvc.folder / "unreplicated.py").write_text(UNREPLICATED_CLIENT)
    (hvc.folder / "members").mkdir()
    aim = ("--kind=pause-guests", "--target=one", "--hold=5")
    done = hvc("chaos", "--client=unreplicated.py", *aim, "--json", timeout=600)
    checks = {check["name"]: check for check in json.loads(done.stdout)["checks"]}
    assert checks[KEEPS_WRITES]["outcome"] == "inconclusive"
    assert "in the absence of one, two served without" in checks[KEEPS_WRITES]["text"]


@pytest.mark.parametrize(("kind", "text"), [("power-cut", "power_cut one"), ("kill-app", "kill_app one")])
def test_watch_sees_a_fault_that_ends_by_itself(hvc: Hvc, kind: str, text: str) -> None:
    workload = f"{preloaded.PROGRAM} guests {kind} one"
    verdict = json.loads(ok(hvc, "chaos", "--watch", "--workload", workload, "--json"))
    assert [fault["text"] for fault in verdict["faults"]] == [text]


def test_command_that_is_no_text_is_refused(hvc: Hvc) -> None:
    command = [preloaded.PROGRAM, "exec", "one", "--no-input", "--", "echo", os.fsdecode(b"\xff")]
    assert subprocess.run(command, cwd=hvc.folder, env=hvc.environment, check=False).returncode == Exit.USAGE


def test_killed_application_starts_again_and_only_a_power_cut_loses_the_page_cache(hvc: Hvc) -> None:
    first = shell(hvc, "one", "cat /dev/shm/pid")
    shell(hvc, "one", "echo 0 > /proc/sys/vm/dirty_writeback_centisecs; echo kept > file; sync; echo cached >> file")
    ok(hvc, "guests", "kill-app", "one")
    until(lambda: shell(hvc, "one", "cat /dev/shm/pid") != first)
    assert shell(hvc, "one", "cat file") == "kept\ncached"
    ok(hvc, "guests", "power-cut", "one")
    ok(hvc, "wait", "one")
    assert shell(hvc, "one", "cat file").rstrip("\n\0") == "kept"  # the file's new size may have reached the disk


def test_examples_of_the_python_client(hvc: Hvc, monkeypatch: pytest.MonkeyPatch) -> None:
    file = hvc.folder / "examples.toml"
    file.write_text(LAB + VM.format(name="db1", time_sync="true") + VM.format(name="db2", time_sync="true"))
    with Lab.up(file, trust=True) as lab:
        monkeypatch.setattr(labs, "started", [lab])
        for name in NEED_IMAGES:
            check_example(lab, name)
