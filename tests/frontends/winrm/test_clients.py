"""Ruby's gems and OpenTofu run commands and upload files. The tests share a lab with HTTPS."""

import hashlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.frontends.winrm.lab import WinrmLab, ruby, running
from tests.support.hvc import Hvc

pytestmark = [pytest.mark.system, pytest.mark.needs("pwsh")]

FILES = {"data.bin": hashlib.shake_128().digest(20_000), "sub/count.ps1": b"(Get-ClusterNode).Count; exit 3010"}


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WinrmLab]:
    with running(Hvc(tmp_path_factory.mktemp("winrm-clients")), "--winrm-https") as started:
        yield started


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Return a folder to upload. OpenTofu sends its larger file in several pieces."""
    (tmp_path / "folder/sub").mkdir(parents=True)
    for name, data in FILES.items():
        (tmp_path / "folder" / name).write_bytes(data)
    return tmp_path / "folder"


def contents(folder: Path) -> dict[str, bytes]:
    return {str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


@pytest.mark.needs("winrm-fs")
@pytest.mark.parametrize("logon", ["basic", "ntlm"])
def test_ruby_runs_commands_and_copies_files_and_folders(lab: WinrmLab, folder: Path, logon: str) -> None:
    """The gem reads an exit code only from a reply that also has output, and two of these commands have none."""
    target, copy = f"C:\\ruby {logon}", folder.with_name("copy.bin")
    results = ruby(
        lab,
        ("upload", f"{folder}/data.bin|{target}\\new\\one file.bin"),
        ("upload", f"{folder}|{target}"),
        ("download", f"{target}\\new\\one file.bin|{copy}"),
        ("powershell", "(Get-ClusterNode $env:COMPUTERNAME).State; exit 4"),
        ("cmd", f'powershell -File "{target}\\folder\\sub\\count.ps1"'),
        ("cmd", "exit 7"),
        transport="ssl",
        basic_auth_only=logon == "basic",
        ca_trust_path=lab.variables["ansible_winrm_ca_trust_path"],
    )
    assert results == [None, None, True, [4, "Up", ""], [3010, "2", ""], [7, "", ""]]
    assert copy.read_bytes() == FILES["data.bin"]
    uploaded = {"new/one file.bin": FILES["data.bin"]} | {f"folder/{name}": data for name, data in FILES.items()}
    assert contents(lab.drive("HV-1") / f"ruby {logon}") == uploaded


@pytest.mark.needs("tofu")
@pytest.mark.parametrize("logon", ["basic", "ntlm"])
def test_opentofu_uploads_files_and_folders_and_runs_scripts(lab: WinrmLab, folder: Path, logon: str) -> None:
    """The last provisioner has a command that is not emulated, so none of its lines runs."""
    shutil.copy(Path(__file__).with_name("provision.tf"), folder.parent)
    variables = {
        "port": str(lab.ports["HV-2"]),
        "password": lab.password,
        "ca_file": lab.variables["ansible_winrm_ca_trust_path"],
        "ntlm": str(logon == "ntlm").lower(),
        "target": logon,
    }
    environment = {**lab.hvc.environment, **{f"TF_VAR_{name}": value for name, value in variables.items()}}
    command = ["tofu", f"-chdir={folder.parent}", "apply", "-auto-approve", "-no-color"]
    done = subprocess.run(command, env=environment, input="", capture_output=True, text=True, timeout=280, check=False)
    assert (done.returncode, "line 2: The command 'reg' is not" in done.stdout) == (1, True), done.stdout + done.stderr
    assert contents(lab.drive("HV-2") / logon) == {
        "one file.bin": FILES["data.bin"],
        "result.txt": b"2\nHV-2 3010\r\n",
        **{f"folder/{name}": data for name, data in FILES.items()},
    }
