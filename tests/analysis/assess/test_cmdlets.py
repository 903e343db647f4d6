"""The advised cmdlets, as PowerShell itself reads them."""

import json
import subprocess
from pathlib import Path

import pytest

from analysis.assess.cmdlets import get_group

NAMES = ["SQL 1", "SQL [1]", "SQL *", "a`b", "Bob's", "Bob\u2019s", '"$(exit 1)"; #', "-Force", "Сервер 1С", "数据库"]
STAND_IN = """
function Get-ClusterGroup([string] $Name = '*') {
    $names | Where-Object { $_ -like $Name } | ForEach-Object { [pscustomobject]@{ Name = $_ } }
}
"""


def test_name_is_kept_and_its_quotes_are_doubled() -> None:
    assert get_group("Сервер d'été") == "Get-ClusterGroup -Name 'Сервер d''été'"
    assert get_group("SQL [1]") == "Get-ClusterGroup | Where-Object Name -eq 'SQL [1]'"


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_powershell_selects_exactly_the_named_group(tmp_path: Path) -> None:
    """The stand-in treats a name as a pattern, as the cmdlets of Windows do."""
    (tmp_path / "names.json").write_text(json.dumps(NAMES), encoding="ascii")
    lines = [f"ConvertTo-Json -Compress -EscapeHandling EscapeNonAscii @(({get_group(name)}).Name)" for name in NAMES]
    script = "\n".join(["$names = Get-Content names.json | ConvertFrom-Json", STAND_IN, *lines])
    (tmp_path / "select.ps1").write_text(script, encoding="utf-8-sig")
    command = ["pwsh", "-NoProfile", "-File", "select.ps1"]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
    assert [json.loads(line) for line in output.splitlines()] == [[name] for name in NAMES]
