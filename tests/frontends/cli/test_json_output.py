"""With --json, a command prints one document to standard output. Times take a unit."""

import json
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from frontends import cli
from frontends.cli.terminal.options import LabSelector
from model.errors import Exit, Failure
from model.formats import canonical_json
from model.lab.template import render
from model.scenario.faults import Fault, interactive_faults
from orchestrator.driver.state import LabDir
from orchestrator.operate.done import OperationResult
from tests.orchestrator.observe.routed_snapshots import HEALTHY


def document(capsys: pytest.CaptureFixture[str], *arguments: str, status: Exit = Exit.OK) -> Any:
    assert cli.run([*arguments, "--json"]) == status
    return json.loads(capsys.readouterr().out)


@pytest.fixture
def observer(monkeypatch: pytest.MonkeyPatch) -> MagicMock:
    """Stands in for the observer of a healthy lab."""
    mock = MagicMock(until=AsyncMock(return_value=HEALTHY))
    mock.__aenter__.return_value = mock
    mock.driver.definition = HEALTHY.definition
    monkeypatch.setattr("orchestrator.observe.observer.Observer", Mock(return_value=mock))
    monkeypatch.setattr("orchestrator.operate.vms.guest_power.reporting_power_cuts", lambda _observer, work: work())
    monkeypatch.setattr(LabSelector, "driver", Mock())
    return mock


@pytest.mark.usefixtures("observer")
@pytest.mark.parametrize("kind", interactive_faults().values())
def test_fault_prints_its_result(
    kind: type[Fault], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    result = OperationResult(
        "done", "undo it", "hvc heal 1", ("D1 lost its power",), changed=False, notes=("unchanged",)
    )
    monkeypatch.setattr("orchestrator.operate.faults.injection.inject", AsyncMock(return_value=result))
    arguments = kind.from_values(kind.SPEC.example).arguments()
    assert document(capsys, *kind.SPEC.command.split(), *arguments, "--lab", "TWO") == {
        "message": "done",
        "changed": False,
        "notes": ["unchanged"],
        "hint": "undo it",
        "command": "hvc heal 1 --lab TWO",
        "warnings": ["D1 lost its power"],
    }


@pytest.mark.usefixtures("observer")
def test_operation_does_not_claim_that_something_changed(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("orchestrator.operate.operations.perform", AsyncMock(return_value=OperationResult("done")))
    expected = {"message": "done", "hint": "", "command": "", "warnings": [], "notes": []}
    assert document(capsys, "online", "D1") == expected


@pytest.mark.parametrize(("timeout", "seconds"), [("90", 90), ("1.5m", 90), ("200ms", 0.2)])
def test_wait_prints_the_owners(
    timeout: str, seconds: float, observer: MagicMock, capsys: pytest.CaptureFixture[str]
) -> None:
    found = document(capsys, "wait", "d1", "--timeout", timeout)
    assert (found["owners"], found["not_verified"]) == ({"D1": "HyperV-2"}, [])
    assert observer.until.call_args.args[2] == seconds


def test_wait_that_fails_prints_only_its_error(observer: MagicMock, capsys: pytest.CaptureFixture[str]) -> None:
    observer.until.side_effect = Failure(Exit.TIMEOUT, "too late", code="expired", notes=["disk-busy"])
    assert cli.run(["wait", "D1", "--timeout", "1s", "--json"]) == Exit.TIMEOUT
    output, errors = capsys.readouterr()
    for_people, for_programs = errors.splitlines()
    assert (output, for_people) == ("", "hvc: too late")
    assert json.loads(for_programs) == {"code": "expired", "notes": ["disk-busy"], "detail": "too late", "remedy": ""}


def test_labs_prints_a_list(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    command = ("labs", "--local", "--state", str(tmp_path))
    assert document(capsys, *command) == []
    directory = LabDir(tmp_path / "TWO")
    directory.make()
    directory.definition.write_bytes(canonical_json.dump(HEALTHY.definition))
    (lab,) = document(capsys, *command)
    assert (lab["name"], lab["state"], lab["directory"]) == ("TWO", "stopped", str(directory.path))


def test_check_prints_the_lab_or_its_problems(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "lab.toml"
    file.write_text(render("TWO", "lab.toml"))
    found = document(capsys, "check", str(file))
    assert (found["valid"], found["vms"], found["quorum"]) == (True, ["D1"], {"votes": 3, "needed": 2})
    file.write_text("[cluster]\nname = 3\n")
    found = document(capsys, "check", str(file), status=Exit.LAB_INVALID)
    assert (found["valid"], 2 in [problem["line"] for problem in found["problems"]]) == (False, True)
