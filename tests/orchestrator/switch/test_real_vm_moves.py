"""A real VM's address and running guest through live migrations, failovers and faults, on real processes."""

import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from orchestrator.driver.state import marked
from runtime.process import qemu
from tests.echo_guest import ECHO_IMAGE
from tests.support.echo_lab import LAB, NODES, EchoLab, echo
from tests.support.hvc import Hvc
from tests.support.timing import WAIT_S
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.needs("qemu-system-x86_64")]


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EchoLab]:
    made = EchoLab(Hvc(tmp_path_factory.mktemp("moves")), "MOVES", LAB)
    (made.hvc.folder / "echo.raw").write_bytes(ECHO_IMAGE)
    try:
        done = made.hvc("up", "--trust", "MOVES.toml")
        assert done.returncode == Exit.OK, done.stderr
        assert f"{made.address()}->7" in done.stdout
        until(lambda: "B" in made.console())  # without a readiness probe, `up` does not wait for the guest to boot
        yield made
    finally:
        made.run("down", "--purge")
    until(lambda: not marked(made.folder))


def test_guest_runs_under_a_seccomp_filter_of_its_own(lab: EchoLab) -> None:
    def filters(pid: int) -> int:
        status = Path(f"/proc/{pid}/status").read_text()
        return int(status.partition("Seccomp_filters:")[2].split()[0])

    if not qemu.has_sandbox():
        pytest.skip("this QEMU was built without seccomp")
    (guest,) = lab.copies()
    assert filters(guest) > filters(os.getpid())


def test_live_move_drain_and_update_keep_the_guest_and_its_connection(lab: EchoLab) -> None:
    with lab.connect() as connection:
        printed, source = lab.console(), lab.owner()
        target = next(node for node in NODES if node != source)
        lab.ok("move", "Echo", "--to", target, "--type", "live")
        assert (lab.owner(), echo(connection, b"moved")) == (target, b"moved")

        lab.ok("drain", target)
        assert lab.d1()["owner"] != target
        assert echo(connection, b"drained") == b"drained"
        lab.ok("resume", target)

        fencing_token = lab.healthy()["fencing_token"]
        lab.ok("update")
        assert lab.healthy()["fencing_token"] > fencing_token
        assert echo(connection, b"updated") == b"updated"
    lab.settle()
    assert lab.console() == printed


@pytest.mark.smoke
def test_address_stays_after_a_failover_and_a_thawed_copy_does_not_take_it(lab: EchoLab) -> None:
    address, boots, frozen = lab.address(), lab.console().count("B"), lab.owner()
    with lab.connect() as before:
        lab.ok("freeze", frozen)
        with pytest.raises(ConnectionResetError):
            before.recv(1)
    with lab.connect() as after:
        lab.ok("thaw", frozen)
        lab.settle()
        assert echo(after, b"thawed") == b"thawed"
    assert (lab.address(), lab.console().count("B")) == (address, boots + 1)


def test_guest_continues_after_a_save_and_a_quick_migration(lab: EchoLab) -> None:
    printed = lab.console()
    lab.ok("power", "Echo", "save")
    until(lambda: not lab.copies())
    lab.ok("power", "Echo", "start")
    lab.ok("move", "Echo", "--type", "quick")
    lab.settle()
    assert lab.console() == printed


def test_guest_that_ignores_hot_plugging_still_migrates(lab: EchoLab) -> None:
    printed = lab.console()
    path = "C:/ClusterStorage/Volume1/data.vhdx"
    lab.ok("add", "vhd", path, "--size", "4MiB")
    for kind in ("live", "quick"):
        lab.ok("add", "device", "Echo", "HardDrive", "--set", "ControllerType=SCSI", "--set", f"Path={path}")
        lab.ok("remove", "device", "Echo", "HardDrive1")
        lab.ok("move", "Echo", "--type", kind)
    lab.settle()
    assert lab.console() == printed


def test_journal_probe_and_journal_faults_are_refused_with_the_reason(lab: EchoLab) -> None:
    for command in (("probe", "Echo"), ("break", "vm", "Echo", "--virus")):
        done = lab.run(*command)
        assert done.returncode == Exit.REFUSED, done.stderr
        assert "real operating system" in done.stderr


def test_console_log_has_the_output_of_every_instance(lab: EchoLab) -> None:
    lab.settle()
    assert lab.ok("connect", "Echo", "--log") == "B" * lab.console().count("B")


def test_address_stays_after_a_restart_of_the_switch(lab: EchoLab) -> None:
    address = lab.address()
    lab.ok("kill", "switch")
    lab.ok("start", "switch")
    lab.settle()
    assert lab.address() == address
    assert f"{address}->7" in lab.ok("status")
    assert json.loads(lab.ok("get", "vm", "Echo", "--json"))[0]["ports"] == {"7": str(address)}


@pytest.mark.parametrize("fault", ["kill", "cut", "cancel"])
def test_guest_continues_on_the_source_if_the_copy_is_interrupted(lab: EchoLab, fault: str) -> None:
    _, source, target = lab.roles()
    commands = {
        "kill": (("kill", target), ("start", target)),
        "cut": (("cut", source, f"peers:{target}"), ("heal", source)),
        "cancel": (("move", "Echo", "--cancel"), ("status",)),
    }
    with lab.connect() as connection:
        printed = lab.console()
        with lab.stalled_move(target) as move:
            lab.ok(*commands[fault][0])
        assert f"stays on {source}" in move.result().stderr
        assert echo(connection, b"stayed") == b"stayed"
        lab.ok(*commands[fault][1])
        lab.settle()
        lab.ok("move", "Echo", "--to", target)
        assert echo(connection, b"moved") == b"moved"
    assert lab.console() == printed


def test_guest_boots_once_if_the_source_dies_during_the_copy(lab: EchoLab) -> None:
    _, source, target = lab.roles()
    boots = lab.console().count("B")
    with lab.stalled_move(target) as move:
        lab.ok("kill", source)
    assert move.result().returncode != Exit.OK
    lab.ok("start", source)
    lab.settle()
    assert lab.console().count("B") == boots + 1


@pytest.mark.parametrize("victim", ["source", "target"])
def test_one_copy_is_left_if_a_node_dies_before_the_handover_is_decided(lab: EchoLab, victim: str) -> None:
    """The leader may or may not have received the handover, so the guest either continues or boots once."""
    leader, source, target = lab.roles()
    name = source if victim == "source" else target
    boots, pid = lab.console().count("B"), lab.pid(name)
    with lab.undecided_move(target, leader) as move:
        os.kill(pid, signal.SIGKILL)
    succeeded = move.result().returncode == Exit.OK
    lab.ok("start", name)
    lab.settle()
    assert lab.console().count("B") - boots in ((0,) if succeeded else (0, 1))


def test_neither_copy_runs_until_the_handover_is_decided(lab: EchoLab) -> None:
    leader, _, target = lab.roles()
    with lab.connect() as connection:
        with lab.undecided_move(target, leader) as move:
            connection.settimeout(0.5)
            with pytest.raises(TimeoutError):
                echo(connection, b"held")
        connection.settimeout(WAIT_S)
        assert connection.recv(4) == b"held"
    assert move.result().returncode == Exit.OK
    lab.settle()


def test_move_reports_the_restart_if_the_copy_on_the_target_is_lost(lab: EchoLab) -> None:
    leader, _, target = lab.roles()
    lab.settle()
    boots, source_copy = lab.console().count("B"), lab.copies()
    with lab.undecided_move(target, leader) as move:
        (arrived,) = set(lab.copies()) - set(source_copy)
        os.kill(arrived, signal.SIGKILL)
    assert move.result().returncode != Exit.OK
    lab.settle()
    assert lab.console().count("B") == boots + 1


def test_added_vm_gets_an_address_for_its_port(lab: EchoLab) -> None:
    lab.ok("add", "vm", "Web", "--image", "echo.raw", "--memory", "32MiB", "--port", "7")
    lab.healthy()
    lab.connect("Web").close()
    assert lab.address("Web") != lab.address()
    lab.ok("power", "Web", "turn-off")
    lab.ok("remove", "vm", "Web")
