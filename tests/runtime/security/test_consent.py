"""When a node's consent to a resource ends."""

import os
import py_compile
import time
from pathlib import Path

import pytest

from model.cluster.resources import SCRIPT, ResourceDefinition
from model.lab import lab_file
from node.rhs.types import CannotRun, Script
from runtime.security import consent

LAB = 'cluster = { name = "CASE" }\nnode = [{ name = "HV1" }]\nlun = [{ id = 1, size = "16 MiB" }]\n'
CLOCK_TICK_S = 0.02
"""A file's times come from a coarse clock."""


@pytest.fixture
def script(tmp_path: Path) -> Path:
    file = tmp_path / "script.py"
    file.write_text("def online(properties): return True\n")
    return file


def resource(script: Path) -> ResourceDefinition:
    return ResourceDefinition("R", SCRIPT, (("script_file", str(script)),))


def problem(script: Path) -> str:
    cluster = lab_file.parse(LAB, "lab.toml").definition("cluster-id")
    return consent.Consent(script.parent, cluster).problem(resource(script))


@pytest.mark.parametrize("given", ["locally", "for containers", "in format 13"])
def test_consent_ends_with_a_change_of_the_script_and_a_restart_does_not_renew_it(script: Path, given: str) -> None:
    consent.grant(script.parent, [resource(script)], sees_scripts=given == "locally")
    if given == "in format 13":
        consent.grant_files(script.parent)[0].write_bytes(b"")
        consent.withdraw(script.parent, before_ns=time.time_ns())  # that version did not create the user's folder
    assert problem(script) == ""
    time.sleep(CLOCK_TICK_S)
    script.write_text("pass\n")
    os.utime(script, (0, 0))
    consent.grant_new(script.parent, [resource(script)], sees_scripts=True)
    assert "has changed" in problem(script)


def test_withdrawn_or_damaged_consent_allows_nothing_until_it_is_given_again(script: Path) -> None:
    consent.grant(script.parent, [resource(script)], sees_scripts=True)
    for before_ns in (time.time_ns(), 0):
        consent.withdraw(script.parent, before_ns=before_ns)
        assert "withdrawn" in problem(script)
    consent.grant(script.parent, [resource(script)], sees_scripts=True)
    assert problem(script) == ""
    consent.grant_files(script.parent)[0].write_text("{")
    assert problem(script)


def test_only_online_reads_a_script_and_never_its_cached_bytecode(script: Path) -> None:
    py_compile.compile(str(script), invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH)
    script.write_text("raise KeyError\n")
    hosted = Script({"script_file": str(script)})
    hosted.terminate()
    script.write_text("def online(properties): return False\n")
    with pytest.raises(CannotRun):
        hosted.online()
