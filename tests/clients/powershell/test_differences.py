"""Each known difference is documented, reported and shown by a test. The system tests share a lab, and run in order."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from frontends.powershell import build, differences
from hvcluster_client import Lab
from hvcluster_client.process import find_hvc
from tests.clients.powershell.scripts import HERE, assert_passes
from tests.frontends.difference_cases import SHOWN
from tests.repo.tree import ROOT
from tests.support.client_lab import client_lab
from tools.docs.differences_reference import REASONS, admitted

IDS = set(differences.texts())


def text_of(folder: Path, pattern: str) -> str:
    return "".join(file.read_text() for file in folder.rglob(pattern))


def test_each_admitted_difference_is_reported_or_says_why_not() -> None:
    """clients/powershell/README.md describes the markers, under "Report a difference"."""
    allowed = {"reported": IDS, "unreported": set(REASONS)}
    for item in admitted():
        if item.kind != "refused":
            assert item.words, f"divergence.md has no marker after: {item.text}"
            assert set(item.words) <= allowed[item.kind], item.text


def test_code_reports_the_ids_of_the_catalogue() -> None:
    code = text_of(build.SOURCES, "*.cs") + text_of(ROOT / "frontends/api", "*.py")
    assert {name for name in IDS if f'"{name}"' not in code} == set()
    assert set(re.findall(r'(?:\bReport\(\s*|report_difference\(|@_after\(|_mark\(\w+, )"([^"]*)"', code)) <= IDS


def test_each_difference_is_triggered_by_a_test() -> None:
    lists = re.findall(r"Assert-Reported ([a-z0-9, -]+) [{$]", text_of(HERE, "*.ps1") + text_of(HERE, "*.py"))
    assert {*" ".join(lists).replace(",", " ").split(), *SHOWN} == IDS


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with client_lab(HERE / "differences.toml", trust=True) as started:
        yield started


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_strict_session_lists_each_difference_once_and_fails(lab: Lab) -> None:
    script = "$null = Test-Connection Web, Solo -Quiet; exit 0"
    command = [find_hvc(), "pwsh", "--state", str(lab.state_dir), "--strict", "-c", script]
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=240, check=False)
    listed = re.findall(r"^  (.*?): .*\[(.*)\]$", done.stderr, re.MULTILINE)
    assert listed == [("Solo, Web", "guest-is-no-computer")]
    assert (done.returncode, done.stdout) == (1, "")


@pytest.mark.system
@pytest.mark.needs("pwsh")
@pytest.mark.parametrize("subject", ["session", "vms", "cluster"])
def test_session_reports_exactly_the_differences_that_a_script_meets(lab: Lab, subject: str) -> None:
    assert_passes(lab.run_powershell(HERE / f"differences_{subject}.ps1", node="HV1", timeout=280))
