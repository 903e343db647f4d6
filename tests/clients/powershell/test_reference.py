"""Every cmdlet, parameter and property in the reference is emulated or reported. The system tests share one lab."""

import json
import re
import subprocess
from collections.abc import Iterator

import pytest

from frontends.powershell import build, parameters, reference, table
from hvcluster_client import Lab
from hvcluster_client.process import find_hvc
from tests.clients.powershell.reference_gaps import gaps
from tests.clients.powershell.scripts import HERE, assert_passes
from tests.support.client_lab import client_lab

MODULES = table.read_modules(build.SOURCES)
MISSING = "RolloutAudience"
"""A property of the cluster that is not emulated."""


@pytest.fixture(scope="module")
def shared_lab() -> Iterator[Lab]:
    with client_lab(HERE / "small.toml") as lab:
        yield lab


def test_no_signature_has_a_name_or_a_position_twice() -> None:
    """Microsoft's pages have such mistakes, and PowerShell cannot call a cmdlet that has one."""
    wrong = set()
    for cmdlet, signature in reference.read().cmdlets.items():
        found = signature.parameters.values()
        lists = [[word.lower() for enum in found for word in (enum.name, *enum.values("alias"))]]
        for name in signature.sets or [reference.ALL_SETS]:
            flags = [flag for enum in found for flag in enum.sets.get(name, enum.sets.get(reference.ALL_SETS, ()))]
            lists.append([flag for flag in flags if flag[0] == "@"])
        wrong |= {f"{cmdlet} {word}" for words in lists for word in words if words.count(word) > 1}
    assert sorted(wrong) == []


def test_parameters_have_their_real_types() -> None:
    """A parameter may differ only if its real type does not exist here."""
    wrong = []
    for module in MODULES:
        known = parameters.known_types(module)
        for cmdlet in module.section("cmdlets"):
            for name, parameter in module.parameters(cmdlet).items():
                real = parameters.STAND_INS.get(parameter.real.type, parameter.real.type).rstrip("?")
                if (
                    parameter.type not in ("", parameter.real.type)
                    and real.removesuffix("[]") in known
                    and parameter.type.rstrip("?").split(".")[-1] != real
                ):
                    wrong.append(f"{cmdlet} -{name} is {real}, not {parameter.type}")
    assert wrong == ["Install-WindowsFeature -Name is Feature[], not string[]"], "names convert to the real Feature"


def test_parameter_that_windows_lacks_is_an_error() -> None:
    module = table.Module(HERE, {"cmdlets": {"Get-VM": {"parameters": {"Colour": "string | The colour."}}}})
    with pytest.raises(ValueError, match="Get-VM has no parameter Colour"):
        module.parameters("Get-VM")


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_each_parameter_is_read_or_refused_and_no_cmdlet_accepts_an_unknown_machine(shared_lab: Lab) -> None:
    """See parameters.ps1. Every refusal is caught there, and must still be in the closing warning."""
    cmdlets: dict[str, object] = {name: {} for module in MODULES for name in module.not_emulated()}
    expected = set(cmdlets)
    for module in MODULES:
        for name in module.section("cmdlets"):
            found = module.parameters(name)
            support = {key: parameter.support.value for key, parameter in found.items()}
            cmdlets[name] = {"support": support, "machines": module.machine_parameters(name)}
    complete = {
        name
        for name, signature in reference.read().cmdlets.items()
        if signature.module in ("FailoverClusters", "Hyper-V")
    }
    assert complete - {"Add-VMToCluster", "Remove-VMFromCluster"} <= cmdlets.keys(), "those two are aliases"
    done = shared_lab.run_powershell(HERE / "parameters.ps1", input=json.dumps(cmdlets), timeout=900)
    assert_passes(done)
    assert expected <= {line.partition(":")[0] for line in gaps(done)}


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_each_property_has_a_value_or_is_reported(shared_lab: Lab) -> None:
    """See properties.ps1. The lab has no object of the types that are left out."""
    done = shared_lab.run_powershell(HERE / "properties.ps1", node="HV1", timeout=240)
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    for module in MODULES:
        real = reference.read().properties.get(module.name, {})
        for kind in module.section("types").keys() & real.keys() & found.keys():
            present = {name.lower() for name in found[kind]["read"] + found[kind]["failed"]}
            assert set(real[kind].lower().split()) <= present, kind
    assert {"Cluster", "ClusterNode", "ClusterResourceType", "VirtualMachine", "VMNetworkAdapter"} <= found.keys()
    failed = {f"The property {kind}.{name}" for kind, result in found.items() for name in result["failed"]}
    not_emulated = [line for line in gaps(done) if not re.search(r" \[[a-z-]+\]$", line)]  # others have a value
    assert {line.partition(":")[0] for line in not_emulated} == failed


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_swallowed_errors_are_listed_when_the_session_ends(shared_lab: Lab) -> None:
    """See gaps.ps1. The warning changes neither the output nor the exit status."""
    done = shared_lab.run_powershell(HERE / "gaps.ps1", node="HV1", timeout=400)
    assert_passes(done, status=5)
    assert done.stdout == "done\n"
    expected = re.findall(r"# gap: (.*)", (HERE / "gaps.ps1").read_text())
    assert sorted(line.partition(": ")[0] for line in gaps(done)) == sorted(expected)


@pytest.mark.system
@pytest.mark.needs("pwsh")
@pytest.mark.parametrize(
    ("script", "status"),
    [("$null = Get-Cluster | Select-Object Name", 0), (f"$null = Get-Cluster | Select-Object {MISSING}", 1)],
)
def test_strict_session_fails_only_after_a_gap(shared_lab: Lab, script: str, status: int) -> None:
    command = [find_hvc(), "pwsh", "--state", str(shared_lab.state_dir), "--strict", "-c", script]
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=240, check=False)
    assert (done.returncode, bool(done.stderr)) == (status, bool(status))
