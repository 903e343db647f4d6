"""Parsing of WinRM requests, and the errors of a lab without WinRM."""

from pathlib import Path

import pytest

from frontends.cli.terminal import extras
from frontends.winrm import inventory, wsman
from frontends.winrm.files import Endpoints, WinrmFiles
from model.errors import Failure
from orchestrator.driver.state import LabDir
from tests.support.hvc import Hvc

ENVELOPE = f'<s:Envelope xmlns:s="{wsman.NAMESPACES["s"]}" xmlns:w="{wsman.NAMESPACES["w"]}">{{}}</s:Envelope>'


@pytest.mark.parametrize(
    "text",
    [
        "",
        "<!DOCTYPE Envelope>" + ENVELOPE.format("<s:Body/>"),
        ENVELOPE.format(""),
        ENVELOPE.format("<s:Header><w:OperationTimeout>soon</w:OperationTimeout></s:Header><s:Body/>"),
        ENVELOPE.format("<s:Header><w:MaxEnvelopeSize>-1</w:MaxEnvelopeSize></s:Header><s:Body/>"),
    ],
)
def test_invalid_envelope_is_a_fault(text: str) -> None:
    """A document type is refused even if it declares nothing."""
    with pytest.raises(wsman.WsmanFault):
        wsman.parse(text.encode())


def test_durations_are_limited() -> None:
    """A missing duration means the limit."""
    assert [wsman.seconds(text, 100) for text in ("PT20.000S", "PT1M30S", "PT2H", "")] == [20, 90, 100, 100]


def test_inventory_needs_a_running_service(tmp_path: Path) -> None:
    """The record of an earlier run does not count."""
    files = WinrmFiles.of(LabDir(tmp_path))
    files.password()
    files.save(Endpoints((("HV-1", 15985),), https=False, pid=1, started=-1))
    with pytest.raises(Failure, match="--winrm"):
        inventory.of_lab(LabDir(tmp_path), "psrp")


def test_emptied_password_file_is_an_error(tmp_path: Path) -> None:
    """An empty password must never be accepted."""
    files = WinrmFiles(tmp_path)
    files.password_file.touch()
    with pytest.raises(Failure, match="delete that file"):
        files.password()


@pytest.mark.system
def test_missing_powershell_starts_nothing(tmp_path: Path) -> None:
    """The error gives the install command."""
    hvc = Hvc(tmp_path)
    hvc.environment["HVC_PWSH"] = str(tmp_path / "missing")
    done = hvc("up", "two-nodes", "--winrm")
    assert done.returncode != 0
    assert "conda install" in done.stderr
    assert hvc("labs", "--local").stdout == ""


def test_missing_extra_gives_the_install_command(monkeypatch: pytest.MonkeyPatch) -> None:
    """The `api` extra alone is not enough."""
    monkeypatch.setattr(extras, "find_spec", lambda name: None if name == "spnego" else name)
    with pytest.raises(Failure, match=r"pip install '\.\[winrm\]'"):
        extras.require_extra("winrm")
