"""The trust check: remembered consent, the files that Compose reads, and exported VMs."""

import hashlib
import json
import shutil
from pathlib import Path
from typing import Any, NoReturn

import pytest
import yaml

from frontends.cli import run
from frontends.cli.lab import containers
from frontends.cli.lab.host_access import container_digests, request_without_lab, scenario_request
from frontends.cli.lab.lab_files import read_lab, read_scenario, read_trusted_lab
from model import operations as op
from model.errors import Exit, Failure
from model.values import replace
from model.vms.configuration import CONFIGURATION_FOLDER, DISK_FOLDER, VmConfiguration
from orchestrator import trust
from orchestrator.disks.vm_folders import read_export
from orchestrator.launch import compose_folder, container_mounts
from tests.repo.tree import ROOT

LAB_FILE = Path("lab.toml")
LAB = 'cluster = { name = "CASE" }\nnode = [{ name = "HV1" }]\nlun = [{ id = 1, size = "16 MiB" }]\n'
VM = '[[vm]]\nname = "Web"\nlun = 1\n'
ROLE = '[[group]]\nname = "G"\nlun = 1\n[[group.resource]]\nname = "R"\ntype = "Generic {}"\nproperties = {{ {} }}\n'
COMMAND = ROLE.format("Application", 'command_line = "true"')
SERVICES = 'services: {extra: {image: none, command: ["true"]}}\n'
NEW_COMPOSE = ["new", "compose", "--port-offset=100"]
REACHED_DOCKER = Exit.TIMEOUT
"""The status of a command that has passed the check, because Docker never answers in these tests."""


@pytest.fixture(autouse=True)
def _received_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def silent_docker(*_arguments: str, **_options: str) -> NoReturn:
        raise Failure(REACHED_DOCKER, "Docker was called")

    monkeypatch.setattr(containers, "run_docker", silent_docker)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (tmp_path / "received").mkdir()
    monkeypatch.chdir(tmp_path / "received")
    LAB_FILE.write_text(LAB)
    LAB_FILE.chmod(0o644)


def up(*options: str) -> int:
    return run(["up", "--compose", *options])


def append(file: Path, text: str) -> None:
    file.write_text(file.read_text() + text)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("lab.toml", LAB + COMMAND),
        ("compose.yaml", f"name: case\nx-lab-file: ./lab.toml\n{SERVICES}"),
        ("compose.case.yaml", f"name: case\nx-lab-file: ./lab.toml\n{SERVICES}"),
        ("compose.override.yaml", SERVICES),
        (".env", "HVC_IMAGE=none\n"),
    ],
    ids=["lab", "compose", "second-compose", "override", "env"],
)
def test_file_is_listed_and_needs_trust_once_per_version(
    name: str, text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    Path(name).write_text(text)
    assert run(["check"]) == Exit.OK
    assert f"{name} needs --trust" in capsys.readouterr().out
    assert up() == Exit.REFUSED
    assert name in capsys.readouterr().err
    assert up("--trust") == REACHED_DOCKER
    assert up() == REACHED_DOCKER
    Path(name).write_text(text.replace("true", "false") if name == "lab.toml" else f"{text}# edited\n")
    assert up() == Exit.REFUSED
    assert "has changed" in capsys.readouterr().err


def test_compose_file_generated_elsewhere_needs_trust_only_if_edited(tmp_path: Path) -> None:
    assert run([*NEW_COMPOSE, "--project=other", "--monitoring"]) == Exit.OK
    shutil.rmtree(tmp_path / "state")
    assert up() == REACHED_DOCKER
    append(Path("compose.yaml"), "  extra: {}\n")
    assert up() == Exit.REFUSED


def test_own_compose_file_outlasts_an_edit_of_the_lab() -> None:
    assert run(NEW_COMPOSE) == Exit.OK
    append(LAB_FILE, VM)
    assert up() == REACHED_DOCKER


def test_shipped_compose_file_needs_no_trust() -> None:
    file, lab_file = ROOT / "compose.yaml", ROOT / "compose" / "lab.toml"
    requests = compose_folder.trust_requests(file, read_lab(lab_file), lab_file)
    assert str(file) not in [request.file for request in requests]


def test_containers_allow_only_what_was_trusted(tmp_path: Path) -> None:
    append(LAB_FILE, COMMAND)
    assert run([*NEW_COMPOSE, "--swarm", "--trust"]) == Exit.OK
    shutil.rmtree(tmp_path / "state")  # a container does not have the user's records
    version = yaml.safe_load(Path("stack.yaml").read_text())["x-ours"]["environment"]["HVC_TRUSTED_LAB"]
    command = ["compose", "definition", "lab.toml", "cluster.json", f"--trusted-lab={version}"]
    assert run(command) == Exit.OK
    append(LAB_FILE, "# edited\n")
    shutil.rmtree(tmp_path / "state")
    Path("second").mkdir()
    assert run([*command[:3], "second/cluster.json", *command[4:]]) == Exit.OK
    LAB_FILE.write_text(LAB + COMMAND.replace("true", "false"))
    assert run(command) == Exit.OK  # the services keep the trusted version, and `ready` reports the refusal
    assert run(["compose", "ready", "--definition=cluster.json"]) == Exit.REFUSED
    assert run([*command[:3], "other/cluster.json", *command[4:]]) == Exit.REFUSED


def test_example_is_not_copied_through_a_link(tmp_path: Path) -> None:
    Path("two-nodes.toml").symlink_to(tmp_path / "outside")
    assert up("two-nodes") == Exit.REFUSED
    assert not (tmp_path / "outside").exists()


def test_consent_covers_neither_a_link_nor_a_changed_script() -> None:
    script = Path("script.py").absolute()
    script.touch()
    append(LAB_FILE, ROLE.format("Script", f'script_file = "{script}"'))
    assert up("--trust") == up() == REACHED_DOCKER
    Path("link.toml").symlink_to(LAB_FILE)
    assert up("link.toml") == Exit.REFUSED
    append(script, "pass\n")
    assert up() == Exit.REFUSED


def test_number_of_records_is_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trust, "MAX_RECORDS", 2)
    for file in map(Path, "abc"):
        file.write_text(LAB + COMMAND)
        read_trusted_lab(file, consent=True)
    assert len(list(tmp_path.glob("state/*/[0-9a-f]*"))) == 2


def test_check_lists_the_commands_of_a_verdict(capsys: pytest.CaptureFixture[str]) -> None:
    LAB_FILE.write_text('why = "x"\n[verdict]\nverify = "true"\n[[step]]\nwait_s = 1\n')
    assert run(["check"]) == Exit.OK
    assert '`verify` runs the command "true"' in capsys.readouterr().out


IN_FOLDER = ROLE.format("Application", 'command_line = "true", current_directory = "/srv"')
REAL_VM = '[[vm]]\nname = "DB"\nlun = 2\nimage = "db.img"\n'
TWO_LUNS = LAB.replace('MiB" }]', 'MiB" }, { id = 2, size = "16 MiB" }]')


@pytest.mark.parametrize(
    ("old", "new", "is_allowed"),
    [
        ("16 MiB", "32 MiB", True),
        ('"DB"', '"Shop"', True),
        ('"G"', '"Job"', True),
        (REAL_VM, "", True),
        ('"true"', '"false"', False),
        (', current_directory = "/srv"', "", False),
        ("db.img", "other.img", False),
        (REAL_VM, REAL_VM + 'iso_image = "db.img"', False),
    ],
)
def test_edit_needs_trust_only_if_it_asks_for_something_else(old: str, new: str, is_allowed: bool) -> None:
    text = TWO_LUNS + IN_FOLDER + REAL_VM
    LAB_FILE.write_text(text)
    read_trusted_lab(LAB_FILE, consent=True)
    LAB_FILE.write_text(text.replace(old, new))
    assert up() == (REACHED_DOCKER if is_allowed else Exit.REFUSED)
    LAB_FILE.write_text(text)
    assert up() == REACHED_DOCKER


def test_containers_recognize_trusted_images_at_their_mount_points() -> None:
    LAB_FILE.write_text(TWO_LUNS + IN_FOLDER + REAL_VM)
    inside = read_lab(LAB_FILE, edit=container_mounts.relocate)
    assert container_digests(inside) == container_digests(read_lab(LAB_FILE))


def test_consent_of_format_13_still_holds_and_then_outlasts_edits(tmp_path: Path) -> None:
    def digest(*texts: str) -> str:
        return hashlib.sha256(json.dumps(texts).encode()).hexdigest()

    append(LAB_FILE, COMMAND)
    version = hashlib.sha256(LAB_FILE.read_bytes()).hexdigest()
    assert run(["compose", "definition", "lab.toml", "cluster.json", f"--trusted-lab={version}"]) == Exit.OK
    record = tmp_path / "state" / "hvcluster-trust" / digest(str(LAB_FILE.resolve()))
    record.write_text(digest(version, "resource 'R' of G runs the command \"true\"", ""))
    assert up() == REACHED_DOCKER
    append(LAB_FILE, "# edited\n")
    assert up() == REACHED_DOCKER


def test_scenario_step_cannot_give_trust(capsys: pytest.CaptureFixture[str]) -> None:
    file = Path("drill.toml")
    file.write_text('why = "x"\n[[step]]\ndo = "register-vm"\nvm = "App"\ntrust = true\n')
    assert run(["check", str(file)]) == Exit.OK
    assert "step 1 starts QEMU" in capsys.readouterr().out
    for options in ([], ["--compose"], ["--lab-file=lab.toml"]):
        assert run(["run", *options, str(file)]) == Exit.REFUSED
        assert "step 1 starts QEMU" in capsys.readouterr().err
    for request_of in (scenario_request, request_without_lab):
        request = request_of(file, read_scenario(file))
        trust.require(request, consent=True)
        assert not trust.is_allowed(request)


def test_only_register_vm_can_ask_for_trust_and_no_step_or_route_names_an_image() -> None:
    """Another operation with such a field must be listed in `host_access`."""
    found = []
    for kind in op.OPERATIONS.values():
        names = {field.name for field in kind.fields() if not field.measured}
        found += [(kind, name) for name in names & {"trust", "image"}]
    assert found == [(op.RegisterVm, "trust")]


def exported(**changes: Any) -> Path:
    """Write a VM's folder, and return it."""
    folder = Path("Web")
    vm = VmConfiguration("hvcluster-vm-1", "Web", "", {}, {"HardDrive0": {"Path": "a.vhd"}})
    for name in (CONFIGURATION_FOLDER, DISK_FOLDER):
        (folder / name).mkdir(parents=True)
    (folder / CONFIGURATION_FOLDER / "a.vmcx").write_bytes(replace(vm, **changes).encode())
    (folder / DISK_FOLDER / "a.vhd").touch()
    return folder


def test_real_vm_needs_trust_again_when_its_disk_changes() -> None:
    folder = exported(image="db.vhdx")
    with pytest.raises(Failure, match="starts QEMU"):
        read_export(folder, trust=False)
    assert read_export(folder, trust=True) == read_export(folder / CONFIGURATION_FOLDER / "a.vmcx", trust=False)
    append(folder / DISK_FOLDER / "a.vhd", "other")
    with pytest.raises(Failure, match="has changed"):
        read_export(folder, trust=False)


@pytest.mark.parametrize("part", [DISK_FOLDER, f"{DISK_FOLDER}/a.vhd", CONFIGURATION_FOLDER])
def test_link_out_of_an_export_needs_trust(tmp_path: Path, part: str) -> None:
    folder = exported()
    plain = read_export(folder, trust=False)
    outside = (folder / part).rename(tmp_path / "outside")
    (folder / part).symlink_to(outside)
    with pytest.raises(Failure, match="outside its folder"):
        read_export(folder, trust=False)
    assert read_export(folder, trust=True) == plain


@pytest.mark.parametrize(
    "changes", [{"settings": {"harddrive0.PATH": r"C:\a.vhd"}}, {"devices": {"HardDrive0": {"path": r"C:\a.vhd"}}}]
)
def test_path_that_an_import_would_not_see_is_refused(changes: dict[str, Any]) -> None:
    with pytest.raises(Failure, match="has the key"):
        read_export(exported(**changes), trust=True)


def test_dry_run_does_not_remember_its_consent() -> None:
    append(LAB_FILE, COMMAND)
    assert run(["up", "--dry-run", "--trust"]) == Exit.OK
    assert run(["up", "--dry-run"]) == Exit.REFUSED
