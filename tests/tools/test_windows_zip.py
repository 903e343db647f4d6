"""Builds the zip for Windows, runs it under Wine, and compares its results with those on Linux.

HVC_WINE is the command that runs a Windows program; the default is `wine`. HVC_WINDOWS_PYTHON is the version of Python
in the zip, for a mirror of conda-forge that lacks ours.
"""

import os
import re
import shutil
import subprocess
import tempfile
import zipfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import pytest
from openpyxl import Workbook

from model.errors import Exit
from tests.analysis.explain.evtx_writer import chunk, evtx
from tests.analysis.explain.xml_events import event
from tests.frontends.cli.preloaded import PROGRAM
from tests.programs import WINE
from tests.repo.tree import ROOT
from tools import windows_zip
from tools.bench.explain import messages

pytestmark = [pytest.mark.system, pytest.mark.needs("wine", "micromamba")]
LOG_BYTES = 20 << 20


def run(command: Sequence[str | Path], folder: Path) -> tuple[int, str]:
    """Return the exit status and all output. Wine's services would keep a pipe open, so the output goes to a file."""
    with tempfile.TemporaryFile("w+", encoding="utf-8") as output:
        done = subprocess.run(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=False)
        output.seek(0)
        return done.returncode, output.read()


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Yield hvc.exe, unpacked in a folder whose name has a space and letters outside the code page."""
    folder = tmp_path_factory.mktemp("windows")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("WINEPREFIX", str(folder / "prefix"))
        patch.setenv("WINEDEBUG", "-all")
        run([*WINE, "cmd", "/c", "exit"], folder)  # the first program creates the prefix, and says so
        windows_zip.build(folder / "hvcluster.zip", os.environ.get("HVC_WINDOWS_PYTHON", windows_zip.OWN_VERSION))
        with zipfile.ZipFile(folder / "hvcluster.zip") as archive:
            archive.extractall(folder / "My tools Łódź")
        yield folder / "My tools Łódź" / "hvcluster" / "hvc.exe"


@dataclass(frozen=True, slots=True)
class BothSystems:
    """A working folder for each system. A test puts its inputs into `linux`."""

    program: Path
    linux: Path
    windows: Path

    def compare(self, *arguments: str, on_windows: Sequence[str] = ()) -> tuple[int, str]:
        """Run `hvc` on both systems, assert that status, output and files are equal, and return the first two."""
        shutil.copytree(self.linux, self.windows, dirs_exist_ok=True)
        expected = run([PROGRAM, *arguments], self.linux)
        assert without_progress(self.run(*(on_windows or arguments))) == without_progress(expected)
        assert contents(self.windows) == contents(self.linux)
        return expected

    def run(self, *arguments: str) -> tuple[int, str]:
        """Run `hvc` on Windows only."""
        return run([*WINE, self.program, *arguments], self.windows)


def without_progress(result: tuple[int, str]) -> tuple[int, str]:
    """Remove the lines that `hvc assess` prints only on a slow machine."""
    return result[0], re.sub(r"(?m)^.*(\d failures assessed|placing the VMs)\n", "", result[1])


def contents(folder: Path) -> dict[Path, bytes]:
    return {file.relative_to(folder): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


@pytest.fixture
def both(program: Path, tmp_path: Path) -> BothSystems:
    systems = BothSystems(program, tmp_path / "on linux", tmp_path / "on windows")
    systems.linux.mkdir()
    systems.windows.mkdir()
    return systems


def test_explain_reads_an_evtx_file_with_a_name_outside_the_code_page(both: BothSystems) -> None:
    (both.linux / "Łódź 東京.evtx").write_bytes(evtx(chunk(1, [event()])))
    _, report = both.compare("explain", "--evidence", "Łódź 東京.evtx")
    assert "HV-12" in report
    assert "Łódź 東京.evtx" in report


def test_explain_reads_two_large_logs_by_wildcard_and_drive_letter(both: BothSystems) -> None:
    names = [f"HV-{node}_cluster.log" for node in (1, 2)]
    for node, name in enumerate(names, 1):
        text = "".join(messages(node, LOG_BYTES // 2, timedelta(days=7)))
        (both.linux / name).write_text(text, encoding="utf-16", newline="\r\n")
    pattern = "Z:" + str(both.windows / "*.log").replace("/", "\\")
    _, report = both.compare("explain", *names, on_windows=["explain", pattern])
    assert "HV-2 left the cluster" in report


def test_an_export_is_imported_checked_and_assessed(both: BothSystems) -> None:
    shutil.copy(ROOT / "tests/analysis/importer/cluster.json", both.linux)
    for line in ("import cluster.json", "check", "assess lab.toml --no-advice --json", "new export-script"):
        assert both.compare(*line.split())[0] == Exit.OK
    script = "Export-HvCluster.ps1"
    assert both.program.with_name(script).read_bytes() == (both.linux / script).read_bytes()


def test_a_workbook_is_imported(both: BothSystems) -> None:
    workbook = Workbook()
    sheet = workbook.create_sheet("vInfo")
    sheet.append(["VM", "Powerstate", "Memory"])
    sheet.append(["Łódź", "poweredOn", 4096])
    workbook.save(both.linux / "RVTools.xlsx")
    assert both.compare("import", "RVTools.xlsx", "--hosts", "2", "--host-memory", "64GB")[0] == Exit.OK


def test_assess_writes_the_same_html_report(both: BothSystems) -> None:
    assert both.compare("assess", "contoso", "--html", "report.html")[0] == Exit.OK
    assert "CONTOSO-HV" in (both.windows / "report.html").read_text(encoding="utf-8")


def test_the_simulator_gives_the_same_history_and_runs_in_workers(both: BothSystems) -> None:
    assert both.compare("sim", "run", "--json", "even-split-with-witness")[0] == Exit.OK
    assert both.compare("sim", "explore", "--seeds", "1", "--minutes", "1", "--facts")[0] == Exit.OK
    for seeds in ("2", "3"):  # the second run resumes from the journal
        status, output = both.run("sim", "explore", "--seeds", seeds, "--minutes", "0.2", "--journal", "seeds.jsonl")
        assert (status, output.splitlines()[0]) == (Exit.OK, f"{seeds} seeds from 1: 0 broke an invariant")


def test_help_works_and_a_lab_is_refused(both: BothSystems) -> None:
    assert both.compare("--version")[0] == Exit.OK
    for line, expected in {"/?": Exit.OK, "up": Exit.REFUSED, "pwsh": Exit.REFUSED, "Get-VM": Exit.REFUSED}.items():
        status, output = both.run(line)
        assert (status, "WSL 2" in output) == (expected, True), output
