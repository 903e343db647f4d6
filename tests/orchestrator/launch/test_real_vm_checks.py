"""The reasons for which a lab with a real VM is not started."""

from pathlib import Path

import pytest

from frontends.cli.lab.host_access import lab_request
from model.errors import Exit, Failure
from model.lab import lab_file
from orchestrator.launch import real_vms
from orchestrator.trust import require
from runtime.process import qemu
from tests.model.lab.real_vm_samples import REAL


def test_image_needs_trust() -> None:
    request = lab_request(Path("lab.toml"), lab_file.parse(REAL))
    with pytest.raises(Failure) as raised:
        require(request, consent=False)
    assert raised.value.status is Exit.REFUSED
    assert "--trust" in raised.value.remedy


def test_only_real_vms_need_qemu(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    real_vms.check({})
    with pytest.raises(Failure) as raised:
        real_vms.check({"DB": 32})
    assert (raised.value.status, raised.value.remedy) == (Exit.REFUSED, qemu.INSTALL)


def test_real_vms_must_fit_into_memory_together(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / qemu.PROGRAM).touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    all_mb = real_vms.machine_memory() >> 20
    real_vms.check({"DB": all_mb})
    with pytest.raises(Failure, match="real memory") as raised:
        real_vms.check({"DB": all_mb, "Web": 1})
    assert "DB" in raised.value.remedy
