"""The example in examples/pester, run by real Pester with the commands of its guide."""

from pathlib import Path

import pytest
from defusedxml import ElementTree

from frontends.cli.terminal.examples import EXAMPLES
from tests.support.hvc import Hvc

pytestmark = [pytest.mark.system, pytest.mark.needs("pwsh", "pester")]


def test_example_passes_and_leaves_the_lab_healthy(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    try:
        assert hvc("up", "two-nodes", timeout=280).returncode == 0
        done = hvc("pwsh", "--node", "HV-1", "-c", f"Invoke-Pester '{EXAMPLES}/pester' -CI", timeout=280)
        assert done.returncode == 0, done.stdout + done.stderr
        cases = ElementTree.parse(tmp_path / "testResults.xml").findall(".//test-case")
        assert [case.get("result") for case in cases] == ["Success"] * 3
        assert hvc("wait").returncode == 0
    finally:
        hvc("down", "--purge")
