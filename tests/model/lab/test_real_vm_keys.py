"""The keys `image`, `ports` and `readiness` of a VM."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from frontends.cli.lab.lab_files import check
from model.formats.toml_reader import Report
from model.lab import lab_file
from model.lab.lab_document import document_of
from tests.model.lab.real_vm_samples import LAB, REAL


def test_image_is_relative_to_the_lab_file_and_reaches_the_nodes(tmp_path: Path) -> None:
    lab = lab_file.parse(REAL, str(tmp_path / "lab.toml"))
    (vm,) = lab.running_definition("id").groups
    assert lab.real_vms[0].image == tmp_path / "db.vhdx"
    assert (vm.vm.is_real, vm.vm.image, vm.vm.ports, vm.vm.memory_mb) == (True, "db.vhdx", (5432, 22), 512)


def test_simulator_and_assessment_see_an_ordinary_vm() -> None:
    ordinary = LAB + 'memory_mb = 512\noffline_action = "shutdown"\nmonitored_services = []'
    assert lab_file.parse(REAL).definition("id") == lab_file.parse(ordinary).definition("id")


@pytest.mark.parametrize("probe", ["", "readiness = {}", 'readiness = { port = 22, command = ["a"], boot_s = 1 }'])
def test_written_lab_keeps_image_ports_and_probe(probe: str) -> None:
    lab = lab_file.parse(REAL + probe)
    assert lab_file.read(Report("lab.toml", ""), document_of(lab)).real_vms == lab.real_vms


def test_written_lab_keeps_the_setup_of_the_guest() -> None:
    keys = (
        'generation = 2\ndisk_bus = "sata"\niso_image = "a.iso"\nuser_data = "#!"\nenvironment = { A = "b=c", N = 1 }'
    )
    lab = lab_file.parse(REAL + keys)
    assert lab.real_vms[0].setup.environment == ("A=b=c", "N=1")
    assert lab_file.read(Report("lab.toml", ""), document_of(lab)).real_vms == lab.real_vms


@pytest.mark.parametrize(
    ("keys", "problem"),
    [
        ("ports = [80]", "has no image"),
        ("readiness = {}", "has no image"),
        ('image = "a"\nreadiness = {}', "needs a port"),
        ('image = "a"\nports = [80]\nreadiness = { port = 81 }', "cannot reach port 81"),
        ('image = "a"\nports = [80]\nreadiness = { http = "health" }', "starts with /"),
        ('image = "a"\nports = [80]\nreadiness = { command = [] }', "is empty"),
        ('image = "a"\nports = [80]\nreadiness = { http = "/", command = ["a"] }', "cannot be combined"),
        ('environment = { A = "b" }', "has no image"),
        ('image = "a"\nenvironment = { A = true }', "invalid variable"),
        ('image = "a"\nenvironment = { "-i" = "b" }', "invalid variable"),
        ("generation = 2", "has no image"),
        ('image = "a"\nuser_data = "cloud.yaml"', "cloud-init would ignore"),
        ('image = "a"\nport = 8080', "use publish"),
        ('image = ""', "has no image"),
        ('image = "a"\nports = [0]', "65535"),
        (f'image = "a"\nports = {[*range(1, 34)]}', "33 ports"),
        ('image = "a"\nmonitored_services = ["spooler"]', "cannot be monitored"),
    ],
)
def test_invalid_keys_are_reported(keys: str, problem: str) -> None:
    with pytest.raises(lab_file.LabInvalid, match=problem):
        lab_file.parse(LAB + keys)


def test_check_names_a_setting_that_would_not_reach_the_guest(tmp_path: Path) -> None:
    (tmp_path / "lab.toml").write_text(REAL + "guest_service = true")
    output = CliRunner().invoke(check, [str(tmp_path / "lab.toml")]).output
    assert "not started: IntegrationService.GuestServiceInterface" in output
