"""The image builder. The tests that build an image download Debian's kernel if it is not cached."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from model.errors import Exit, Failure
from node.vm.qemu.guest_data import environment_arguments
from orchestrator.images import debian, plain_qemu, programs
from orchestrator.images.application import Application, resolve, signal_number
from orchestrator.images.build import MIB, build
from tests.orchestrator.images.root_trees import write_root
from tests.programs import IMAGE_BUILDER


def test_modules_are_loaded_once_and_after_their_dependencies(tmp_path: Path) -> None:
    for name, depends in {"net": "ring,core", "ring": "core", "core": "", "disk": "ring"}.items():
        (tmp_path / f"{name}.ko").write_bytes(f"license=GPL\0depends={depends}\0name={name}\0".encode())
    assert debian.load_order(debian.modules_in(tmp_path), ["net", "disk"]) == ["core", "ring", "net", "disk"]


def test_error_of_a_failed_program_has_both_of_its_outputs() -> None:
    with pytest.raises(Failure, match="the cause\nthe step failed"):
        programs.run("build", "sh", "-c", "echo the cause; echo the step failed >&2; false")


def test_root_file_system_needs_a_command(tmp_path: Path) -> None:
    with pytest.raises(Failure) as refused:
        resolve(str(tmp_path), Application(), tmp_path, print)
    assert refused.value.status is Exit.USAGE


@pytest.mark.parametrize("source", ["./missing", "root.tar.gz"])
def test_missing_file_is_not_taken_for_a_container_image(tmp_path: Path, source: str) -> None:
    with pytest.raises(Failure) as refused:
        resolve(source, Application(), tmp_path, print)
    assert refused.value.status is Exit.NOT_FOUND


def test_missing_programs_are_named_with_the_install_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shutil, "which", lambda program, path: None if program == "mcopy" else program)
    with pytest.raises(Failure, match="apt install mtools`"):
        build(str(tmp_path), tmp_path / "app.vhdx", Application(("/app",)), None, print)
    assert not any(tmp_path.iterdir())


@pytest.mark.needs(*IMAGE_BUILDER)
@pytest.mark.system
def test_build_replaces_only_an_earlier_build_and_only_when_it_succeeds(tmp_path: Path) -> None:
    root = tmp_path / "root.tar"
    write_root(root)
    application = Application(("sleep",))
    file = tmp_path / "app.raw"
    build(str(root), file, application, 64 * MIB, print)
    with pytest.raises(Failure):
        build(str(tmp_path / "missing.tar"), file, application, 80 * MIB, print)
    assert file.stat().st_size == 64 * MIB
    build(str(root), file, application, 80 * MIB, print)
    assert file.stat().st_size == 80 * MIB
    assert sorted(found.name for found in tmp_path.iterdir()) == ["app.raw", "root.tar"]
    with file.open("r+b") as disk:
        disk.seek(70 * MIB)
        disk.write(b"what a guest has stored")
    with pytest.raises(Failure, match="not the unchanged output"):
        build(str(root), file, application, 64 * MIB, print)


@pytest.mark.needs(*IMAGE_BUILDER)
@pytest.mark.system
def test_rebuild_inside_its_source_does_not_contain_the_earlier_image(tmp_path: Path) -> None:
    marker = b"the only file of this root"
    (tmp_path / "file").write_bytes(marker)
    file = tmp_path / "app.raw"
    for _ in range(2):
        build(str(tmp_path), file, Application(("sleep",)), 64 * MIB, print)
    with pytest.raises(Failure, match="need a disk"):
        build(str(tmp_path), file, Application(("sleep",)), MIB, print)
    assert file.read_bytes().count(marker) == 1


@pytest.mark.parametrize(("name", "number"), [("3", 3), ("quit", 3), ("SIGWINCH", 28), ("SIGRTMIN+3", 37)])
def test_stop_signal_may_have_any_form_that_docker_accepts(name: str, number: int) -> None:
    assert signal_number(name) == number


def console_of(folder: Path, script: bytes, application: Application, environment: tuple[str, ...]) -> str:
    """Build and boot an image, shut it down once it prints "done", and return its output."""
    write_root(folder / "root.tar", script)
    build(str(folder / "root.tar"), folder / "app.raw", application, 256 * MIB, print)
    command = plain_qemu.command(folder / "app.raw", "raw", 128, "tcg") + environment_arguments(environment, folder)
    output = ""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as guest:
        assert guest.stdin is not None
        assert guest.stdout is not None
        try:
            for line in guest.stdout:
                output += line
                assert not re.search("panic|has no |cannot be|status [1-9]", line), output
                if line == "done\n":
                    print("\npoweroff", file=guest.stdin, flush=True)
        finally:
            guest.kill()
    return output


@pytest.mark.needs(*IMAGE_BUILDER)
@pytest.mark.system
def test_user_has_the_ports_capabilities_limits_and_stop_signal_of_a_container(tmp_path: Path) -> None:
    script = b"""
        httpd -p 80 && echo "listens on port 80"
        "/with capability/grep" -E 'CapEff|SigIgn' /proc/self/status
        echo "limits: $(ulimit -n) $(ulimit -u) $(ls /sys/fs/cgroup/cgroup.procs)"
        echo "variables: [$KEPT] [$NAME]"
        grep -ao node.role=data /proc/$$/environ
        echo "host name: $(cat /etc/hostname)"
        trap 'echo "got SIGQUIT"; exit 0' QUIT
        echo done
        while :; do usleep 100000; done
    """
    application = Application(("sleep",), ("KEPT=1", "NAME=image", "node.role=data"), "app", stop_signal="SIGQUIT")
    console = console_of(tmp_path, script, application, ("NAME=it's\n$(one), two",))
    assert "listens on port 80" in console
    assert "SigIgn:\t0000000000000000\nCapEff:\t0000000000002000" in console
    assert "limits: 1048576 unlimited /sys/fs/cgroup/cgroup.procs" in console
    assert "variables: [1] [it's\n$(one), two]" in console
    assert "got SIGQUIT" in console
    assert "node.role=data" in console
    assert "host name: vm" in console
    assert (tmp_path / "app.raw").stat().st_mode == (tmp_path / "root.tar").stat().st_mode


@pytest.mark.needs(*IMAGE_BUILDER)
@pytest.mark.system
def test_full_system_has_its_own_init_the_modules_and_the_environment(tmp_path: Path) -> None:
    script = b"""
        modprobe softdog
        echo "process $$ has $(ls /dev/watchdog) [$NAME]"
        unset NAME
        . /run/hvcluster/environment
        echo "stored: [$NAME]"
        usleep 200000
        poweroff -f
    """
    value = 'a="b"\n$c\\'
    console = console_of(tmp_path, script, Application(("/usr/bin/sleep",), is_system=True), (f"NAME={value}",))
    assert f"process 1 has /dev/watchdog [{value}]" in console
    assert f"stored: [{value}]" in console


@pytest.mark.needs(*IMAGE_BUILDER)
@pytest.mark.system
@pytest.mark.parametrize(
    ("user", "interface", "seen"),
    [
        ("app", "virtio", "uid=70(app) gid=71(app) groups=71(app),72(extra) /srv /home/app"),
        ("1234:72", "ide", "uid=1234 gid=72(extra) /srv /"),
    ],
)
def test_guest_runs_the_application_as_a_container_would(tmp_path: Path, user: str, interface: str, seen: str) -> None:
    write_root(tmp_path / "root.tar")
    file = tmp_path / "app.qcow2"
    application = Application(("sleep", "it's $one"), ("GREETING=a  'b' $c",), user, "/srv")
    assert build(str(tmp_path / "root.tar"), file, application, 64 * MIB, print) == 64 * MIB
    command = [
        argument.replace("if=virtio", f"if={interface}") for argument in plain_qemu.command(file, "qcow2", 128, "tcg")
    ]
    if interface == "ide":  # the BIOS needs minutes to read the kernel from IDE; Linux has no driver for this copy
        command += ["-drive", f"if=none,id=copy,file={shutil.copy(file, tmp_path / 'copy.qcow2')},format=qcow2"]
        command += ["-device", "virtio-scsi-pci", "-device", "scsi-hd,drive=copy,bootindex=0"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as guest:
        assert guest.stdin is not None
        assert guest.stdout is not None
        try:
            line = next(line for line in guest.stdout if re.search(rb"seen: |has ended|has no |cannot be", line))
            assert f"seen: {seen} [a  'b' $c] [it's $one] 70:70:4750".encode() in line
            guest.communicate(b"\npoweroff\n")
        finally:
            guest.kill()
    assert guest.returncode == 0
