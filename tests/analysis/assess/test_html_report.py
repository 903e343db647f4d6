"""The HTML report and the advice in the output of `hvc assess`."""

import json
import re
from pathlib import Path

import pytest

from analysis.assess.advice import Advice, AdviceStep
from analysis.assess.changes import Change, Effort, LabEdit
from analysis.assess.html_report import format_html
from analysis.assess.result import (
    Assessment,
    CaseOutcome,
    CaseResult,
    Condition,
    DownReason,
    Downtime,
    FailureCase,
    FailureKind,
    SingleFailure,
    VmFate,
    VmResult,
)
from frontends.cli import run
from model.errors import Exit
from model.lab.lab import Lab

TWO_NODES = """
cluster = { name = "PAIR", profile = "ws2022" }
node = [{ name = "H1" }, { name = "H2" }]
vm = [{ name = "V1", lun = 1 }]
lun = [{ id = 1, size = "1 GiB" }]
san = { paths = 2 }
"""


def invented(mark: str, hosts: int, vms_per_host: int) -> tuple[Assessment, Advice]:
    """Return an assessment in which half of a failed host's VMs stay down. Every name and sentence contains `mark`."""

    def vm(host: int, number: int) -> VmResult:
        name, source = f"{mark}-VM{host}-{number}", f"{mark}{host}"
        if number % 2:
            return VmResult(name, VmFate.RESTARTED, source, f"{mark}{number % hosts}", Downtime(10, 240, start=30))
        return VmResult(name, VmFate.DOWN, source, reason=DownReason.MEMORY, detail=mark)

    def result(kind: FailureKind, name: str, failed: range) -> CaseResult:
        worst = CaseOutcome(True, tuple(vm(h, n) for h in failed for n in range(vms_per_host)), Condition(mark))
        return CaseResult(FailureCase(SingleFailure(kind, name)), (worst, CaseOutcome(True, (), Condition(mark))))

    results = [result(FailureKind.HOST, f"{mark}{host}", range(host, host + 1)) for host in range(hosts)]
    results.append(result(FailureKind.SITE, mark, range(hosts)))
    assessment = Assessment(mark, "ws2022", hosts, hosts * vms_per_host, tuple(results), (vm(hosts, 0),), (mark,))
    edit, lab = LabEdit("[[vm]]", {"possible": [mark]}, (mark,)), Lab(mark, (), (), (), None)
    change = Change(mark, mark, Effort.SETTING, (mark,) * vms_per_host, (edit,), lab)
    other = AdviceStep((change,), assessment, (), ())
    step = AdviceStep((change,), assessment, tuple(results[:1]), tuple(results[1:]), other)
    return assessment, Advice((step,), assessment, complete=False)


def test_every_name_is_escaped_and_the_page_loads_nothing() -> None:
    """Sites, racks and rules may have any name."""
    page = format_html(*invented('<u a="&">', 2, 4))
    assert "<u " not in page
    assert "&lt;u a=&#34;&amp;&#34;&gt;-VM0-0" in page
    assert not re.search(r'<script|<link|<img|url\(|@import|href="[^#]', page)


def test_page_stays_small_for_the_largest_cluster() -> None:
    """With 64 hosts and 8,000 VMs, the page is still small enough to mail and to read."""
    page = format_html(*invented("HOST", 64, 125))
    assert "8000 VMs" in page
    assert len(page) < 50_000


def test_command_puts_the_advice_in_the_table_the_json_and_the_page(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Two nodes without a witness lose quorum if the node with the vote fails."""
    lab, page = tmp_path / "lab.toml", tmp_path / "report.html"
    lab.write_text(TWO_NODES)
    assert run(["assess", str(lab), "--json", "--html", str(page)]) == Exit.OK
    document = json.loads(capsys.readouterr().out)
    step = document["advice"][0]
    assert [room["failed_hosts"] for room in document["headroom"]] == [1]
    assert step["lab_edits"] == [{"table": "[witness]", "names": [], "values": {"kind": "cloud"}}]
    assert {fix["kind"] for fix in step["fixes"]} == {"host"}
    assert "1. Add a cloud witness" in page.read_text(encoding="utf-8")
    assert "1 failed host" in page.read_text(encoding="utf-8")
    assert run(["assess", str(lab)]) == Exit.OK
    assert "1. Add a cloud witness" in capsys.readouterr().out
    assert run(["assess", str(lab), "--no-advice"]) == Exit.OK
    assert "Set-ClusterQuorum" not in capsys.readouterr().out
    assert run(["assess", str(lab), "--html", str(tmp_path / "new" / "report.html")]) == Exit.OK
    assert (tmp_path / "new" / "report.html").exists()
