"""How `hvc CMDLET` builds its line of PowerShell, and what it says if PowerShell is missing."""

import shlex

import click
import pytest

from frontends.cli import command_of, run
from frontends.cli.cmdlets import EQUIVALENTS, command_line, first_cmdlet, names
from model.errors import Exit, Failure


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ("D1 -Node HyperV-2", "'D1' -Node 'HyperV-2'"),
        ("'SQL [1]' \"Bob's\" 'a\"b' 'a\u2019b'", "'SQL [1]' 'Bob''s' 'a\"b' 'a\u2019\u2019b'"),
        ("'$(exit 3)' ';' '|' '-a;b' ''", "'$(exit 3)' ';' '|' '-a;b' ''"),
        ("'Disk 1','Disk 2' A, B 'C, 4'", "'Disk 1','Disk 2' 'A', 'B' 'C',4"),
        ("'-Confirm:$false' -Name:'a b' -Path:C:/x", "-Confirm:$false -Name:'a b' -Path:'C:/x'"),
        ("0 -1 1.5GB '$null' '$True' 10.0.0.1", "0 -1 1.5GB $null $True '10.0.0.1'"),
    ],
)
def test_arguments_become_parameters_constants_and_literal_strings(typed: str, expected: str) -> None:
    assert command_line("Get-X $y |", shlex.split(typed)) == f"Get-X $y | {expected}"


@pytest.mark.parametrize(("argument", "remedy"), [("-Confirm:", "'-Confirm:$false'"), ("--node", "one dash")])
def test_expanded_switch_value_and_option_of_another_command_are_usage_errors(argument: str, remedy: str) -> None:
    """PowerShell would take the next argument as the switch's value, and `--node` as a name."""
    with pytest.raises(Failure) as refused:
        command_line("Remove-ClusterNode", [argument, "HyperV-1"])
    assert refused.value.status == Exit.USAGE
    assert remedy in refused.value.remedy


@pytest.mark.parametrize(
    ("code", "cmdlet"),
    [
        ("get-clustergroup", "Get-ClusterGroup"),
        ("Get-VMCheckpoint", "Get-VMSnapshot"),
        ("(Get-Cluster).Name", "Get-Cluster"),
        ("Get-Date|Out-Host", "Get-Date"),
        ("apt-get", None),
        ("HyperV-1", None),
        ("Check-Cluster.ps1", None),
    ],
)
def test_only_a_line_that_starts_with_a_cmdlet_is_powershell(code: str, cmdlet: str | None) -> None:
    assert first_cmdlet(code) == cmdlet


def test_each_equivalent_pairs_a_cmdlet_of_the_modules_with_an_hvc_command() -> None:
    assert set(EQUIVALENTS) <= set(names().values())
    assert not [
        equivalent
        for equivalent in EQUIVALENTS.values()
        if isinstance(command_of(equivalent.partition(" --")[0].split()), click.Group)
    ]


@pytest.mark.parametrize(("cmdlet", "commands"), [("suspend-clusternode", ["drain"]), ("Get-HotFix", [])])
def test_missing_powershell_gives_the_install_command_and_any_equivalent(
    cmdlet: str, commands: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HVC_PWSH", "/no/such/pwsh")
    assert run([cmdlet, "HyperV-1"]) == Exit.NOT_FOUND
    install, *others = capsys.readouterr().err.split("`")[1::2]
    assert "conda-forge powershell" in install
    assert others == [f"hvc {command}" for command in commands]
