"""Consent in a compose project whose script only the host's container has."""

import asyncio
import re
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from orchestrator.driver.compose import remove
from tests.docker import engine
from tests.support.hvc import Hvc
from tests.support.timing import patient

PROJECT = f"{engine.PREFIX}-consent"
SELECTED = ("--compose", "--project", PROJECT)
LAB = """
cluster = { name = "CONSENT", timing = "lab" }
node = [{ name = "HV1" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "16 MiB" }]
[[group]]
name = "Own"
lun = 1
resource = [{ name = "R", type = "Generic Script", properties = { script_file = "/script.py" } }]
"""
OVERRIDE = 'services: {hv1: {volumes: ["./script.py:/script.py:ro"]}}\n'

pytestmark = [pytest.mark.system, pytest.mark.needs("docker")]


@pytest.fixture
def hvc(image: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Hvc]:
    monkeypatch.setenv("HVC_IMAGE", image)
    files = {"lab.toml": patient(LAB), "compose.override.yaml": OVERRIDE, "script.py": "def online(_): pass\n"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o644)
    yield Hvc(tmp_path)
    asyncio.run(remove(PROJECT))


def ok(hvc: Hvc, *arguments: str) -> None:
    done = hvc(*arguments, *SELECTED, timeout=300)
    assert done.returncode == Exit.OK, done.stdout + done.stderr


def starts_only_after_the_remedy(hvc: Hvc, group: str, reason: str) -> None:
    ok(hvc, "offline", group)
    refused = hvc("online", group, *SELECTED)
    assert (refused.returncode, reason in refused.stderr) == (Exit.REFUSED, True), refused.stderr
    (remedy,) = re.findall(r"`hvc (set .*?)`", refused.stderr)
    allowed = hvc(*shlex.split(remedy))
    assert allowed.returncode == Exit.OK, allowed.stderr
    ok(hvc, "online", group)


def test_consent_outlasts_an_edit_but_neither_a_withdrawal_nor_a_changed_script(hvc: Hvc) -> None:
    ok(hvc, "up", "--trust")
    ok(hvc, "add", "group", "Added", "--type=generic-script", "--storage=2", "--set=script_file=/script.py", "--trust")
    (hvc.folder / "lab.toml").write_text(patient(LAB).replace("lun = 1\n", 'lun = 1\npriority = "high"\n'))
    ok(hvc, "up")
    ok(hvc, "offline", "Added")
    ok(hvc, "online", "Added")

    shutil.rmtree(hvc.folder / "state" / "hvcluster-trust")
    ok(hvc, "up", "--trust")
    starts_only_after_the_remedy(hvc, "Added", "was withdrawn")

    (hvc.folder / "script.py").write_text("def online(_): return True\n")
    starts_only_after_the_remedy(hvc, "Own", "has changed")
