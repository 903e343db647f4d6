"""Where files live, and the recovery of VMs from their files, with real PowerShell."""

import tarfile
from pathlib import Path

import httpx2
import pytest

from frontends.cli import run
from model.errors import Exit
from tests.clients.powershell.scripts import (
    HERE,
    assert_passes,
)
from tests.orchestrator.images.disk_files import extracted_by_7z, qemu_img
from tests.orchestrator.images.vhdx_files import MIB, ZERO, crashed_vhdx, vhdx
from tests.support.client_lab import client_lab

pytestmark = [pytest.mark.system, pytest.mark.needs("pwsh")]

WITHOUT_VOLUMES = """
cluster = { name = "PS", timing = "lab" }
node = [{ name = "HV1" }]
lun = [{ id = 1, size = "8 MiB" }]
vm = [{ name = "D1", lun = 1 }]
"""


@pytest.mark.parametrize("script", ["file_systems.ps1", "import.ps1", "checkpoint_guide.ps1"])
def test_script_on_drives_volumes_and_shares_passes(script: str) -> None:
    """See the first line of each script."""
    with client_lab(HERE / "file_systems.toml") as lab:
        assert_passes(lab.run_powershell(HERE / script, node="HV1", timeout=280))
        assert not [disk.path for disk in lab.status().vhds if disk.path.startswith("\\\\")]


def test_drive_keeps_its_path_and_forgotten_files_stay() -> None:
    """See replaced_disks.ps1."""
    with client_lab(HERE / "small.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "replaced_disks.ps1", node="HV1", timeout=280))


def test_foreign_vhdx_keeps_the_data_of_its_log_its_zero_blocks_and_its_parent(tmp_path: Path) -> None:
    """See foreign_disks.ps1."""
    parent = r"C:\crashed.vhdx"
    (tmp_path / "crashed.vhdx").write_bytes(crashed_vhdx())
    (tmp_path / "zeroed.vhdx").write_bytes(vhdx({0: ZERO}, parent=parent))
    (tmp_path / "partial.vhdx").write_bytes(vhdx({0: b"C"}, parent=parent, bitmap=b"\x01"))
    (tmp_path / "truncated.vhdx").write_bytes(crashed_vhdx()[:-1])
    first = b"A" * MIB
    first_blocks = dict.fromkeys(("crashed.vhdx", "converted.vhd", "optimized.vhdx"), first)
    first_blocks |= {"zeroed.vhdx": bytes(MIB), "partial.vhdx": b"C" * 512 + first[512:]}
    with client_lab(HERE / "small.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "foreign_disks.ps1", str(tmp_path), node="HV1", timeout=280))
        for name, block in first_blocks.items():
            raw = tmp_path / f"{name}.raw"
            assert run(["vhd", "export", name, str(raw), "--state", str(lab.state_dir)]) == 0
            assert raw.read_bytes().rstrip(b"\0") == block + b"B" * MIB, name


@pytest.mark.needs("qemu-img", "7z")
def test_differencing_disk_finds_its_own_parent_and_accepts_no_other(tmp_path: Path) -> None:
    """See chains.ps1."""
    data = bytes(15 * MIB) + b"G" * MIB
    (tmp_path / "golden.raw").write_bytes(data)
    qemu_img("convert", "-f", "raw", "-O", "vhdx", tmp_path / "golden.raw", tmp_path / "golden.vhdx")
    with tarfile.open(HERE / "chains-of-format-13.tar.xz") as archive:
        archive.extractall(tmp_path)
    with client_lab(HERE / "small.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "chains.ps1", str(tmp_path), node="HV1", timeout=280))
    exported = tmp_path / "Clone" / "Virtual Hard Disks"
    assert extracted_by_7z(exported / "clone.vhdx") == data
    assert extracted_by_7z(tmp_path / "unwritten.vhdx") == data


@pytest.mark.needs("7z")
@pytest.mark.parametrize("is_away", [False, True])
def test_erased_block_of_a_differencing_disk_does_not_return_from_its_parent(tmp_path: Path, is_away: bool) -> None:
    (tmp_path / "base.vhdx").write_bytes(vhdx({0: b"A", 2: b"B"}))
    erased = b"C" * MIB + bytes(4 * MIB)
    (tmp_path / "erased.raw").write_bytes(erased)
    script = tmp_path / "script.ps1"
    with client_lab(HERE / "small.toml") as lab:

        def powershell(*lines: str) -> None:
            script.write_text("\n".join((*lines, "'done'")))
            assert_passes(lab.run_powershell(script, node="HV1", timeout=240))

        powershell(
            rf"Copy-Item {tmp_path}/base.vhdx C:\base.vhdx",
            r"$null = New-VM App 64MB -VHDPath (New-VHD C:\child.vhdx -ParentPath C:\base.vhdx).Path",
        )
        assert run(["vhd", "import", "App", str(tmp_path / "erased.raw"), "--state", str(lab.state_dir)]) == 0
        removal = "Remove-VM App -Force"
        if is_away:
            removal = rf"Rename-Item C:\base.vhdx away.vhdx; {removal}; Rename-Item C:\away.vhdx base.vhdx"
        powershell(removal, rf"Optimize-VHD C:\base.vhdx; Copy-Item C:\*.vhdx {tmp_path}")
    assert extracted_by_7z(tmp_path / "child.vhdx") == erased


def test_foreign_export_is_confined_and_an_own_one_is_private(tmp_path: Path) -> None:
    """See foreign_import.ps1."""
    with client_lab(HERE / "file_systems.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "foreign_import.ps1", str(tmp_path), node="HV1", timeout=240))
    assert (tmp_path / "Sent").stat().st_mode & 0o077 == 0


def test_hvc_and_powershell_import_the_exports_of_each_other(tmp_path: Path) -> None:
    """See local_disks.ps1."""
    file = tmp_path / "lab.toml"
    file.write_text(WITHOUT_VOLUMES)
    with client_lab(file) as lab, httpx2.Client(trust_env=False, timeout=30) as client:

        def hvc(*arguments: object) -> int:
            return run([*map(str, arguments), "--state", str(lab.state_dir)])

        client.post(f"http://{lab.vm('D1').address}/append", content="one").raise_for_status()
        assert hvc("vm", "export", "D1", tmp_path) == 0
        assert [file.stat().st_mode & 0o077 for file in tmp_path.glob("D1/*/*")] == [0, 0]
        assert hvc("vm", "export", "D1", tmp_path) == Exit.REFUSED
        assert hvc("vm", "import", tmp_path / "D1", "--name", "Other") == Exit.REFUSED
        assert_passes(lab.run_powershell(HERE / "local_disks.ps1", str(tmp_path), timeout=240))
        assert hvc("vm", "import", tmp_path / "Twin", "--node", "Nowhere") == Exit.NOT_FOUND
        assert [disk.vm for disk in lab.status().vhds] == ["D1"]
        assert hvc("vm", "import", tmp_path / "Twin") == 0
        assert hvc("vm", "rename", "Twin", "Shop") == 0
        assert hvc("power", "Shop", "start") == 0
        records = client.get(f"http://{lab.wait_until_online('Shop').address}/records").json()
        assert [record["payload"] for record in records if record["kind"].lower() == "data"] == ["one", "two"]
