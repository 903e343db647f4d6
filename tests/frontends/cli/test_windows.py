"""The command line on Windows, imitated. tests/tools/test_windows_zip.py runs the real Windows build under Wine."""

import io
import json
import shutil
import subprocess
import sys
from itertools import chain
from pathlib import Path

import pytest

from frontends.cli import SECTIONS, UNLISTED, load, run, windows
from frontends.cli.terminal import status_line
from model.errors import Exit, Failure
from orchestrator import safe_output
from tests.repo.tree import IMPORT_ROOTS, ROOT
from tools import windows_zip

LOGS = ROOT / "tests/analysis/explain/logs"
OFFLINE = [
    "--help",
    "help import",
    "new lab",
    "new export-script",
    "new examples",
    "check",
    "import cluster.json imported.toml",
    "import vms.csv planned.toml --hosts 2 --host-memory 64GB",
    "assess two-nodes --html assess.html",
    "assess two-nodes --only hosts --scenarios cases --json",
    "explain *.log --html explain.html --scenario incident.toml",
    "sim run even-split-with-witness",
    "sim replay --write examples/scenarios/node-killed.toml",
    "sim explore --seeds 1 --minutes 0.1 --nodes 2 --vms 1 --journal campaign.jsonl",
]


@pytest.mark.system
@pytest.mark.smoke
def test_offline_commands_need_no_posix_and_only_what_the_zip_contains(tmp_path: Path) -> None:
    shutil.copy(ROOT / "tests/analysis/importer/cluster.json", tmp_path)
    shutil.copy(LOGS / "owner-dies-disks-taken.log", tmp_path)
    shutil.copy(LOGS / "quarantined.log", tmp_path)
    (tmp_path / "vms.csv").write_text("name,memory GB\nWeb,4\n", encoding="utf-8")
    refused = ["up", "pwsh -c Restart-Computer", "Restart-Computer", "assess", "explain *.log --console"]
    libraries = [name.replace("-", "_") for name in windows_zip.LIBRARIES]
    arguments = map(json.dumps, (libraries, [line.split() for line in OFFLINE + refused]))
    program = Path(__file__).with_name("like_windows.py")
    done = subprocess.run(
        [sys.executable, "-P", program, *arguments], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    seen = json.loads(done.stdout)
    for line, (status, output) in zip(OFFLINE + refused, seen["results"], strict=True):
        assert status == (Exit.REFUSED if line in refused else Exit.OK), f"hvc {line}: {output}"
    ours = [file for file in map(Path, seen["files"]) if any(file.is_relative_to(ROOT / top) for top in IMPORT_ROOTS)]
    assert ROOT / "analysis/assess/engine.py" in ours
    in_zip = [ROOT / name for name in windows_zip.OWN]
    packages = {folder / "__init__.py" for path in in_zip for folder in path.parents}
    assert [file for file in ours if file not in packages and not any(map(file.is_relative_to, in_zip))] == []


def test_every_other_command_is_refused_with_both_routes(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    names = {str(load(source).name) for source in chain(*SECTIONS.values(), UNLISTED)}
    assert names > set(windows.OFFLINE_COMMANDS)
    monkeypatch.setattr(windows, "IS_WINDOWS", True)
    lines = [[name, "--unknown", "x"] for name in sorted(names - set(windows.OFFLINE_COMMANDS))]
    lines += [["help", "pwsh"], ["get-vm", "*"], ["(Get-VM).Name"], ["sim", "run", "node-killed", "--console"]]
    for line in lines:
        assert run(line) == Exit.REFUSED, line
        error = capsys.readouterr().err
        assert "docker compose up" in error
        assert "WSL 2" in error


def test_wildcards_are_expanded_in_order_and_brackets_are_literal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("b.log", "a.log", "c[1].txt", "c1.txt"):
        Path(name).touch()
    arguments = ["?.log", "c[1]*", "c[1].txt", "--cluster=A*", "$HOME", r"\\?\C:\long.log", "/?"]
    assert [*windows.expand_wildcards(arguments)] == ["a.log", "b.log", "c[1].txt", *arguments[2:-1], "--help"]
    with pytest.raises(Failure, match=r"no file matches \*\.evtx"):
        [*windows.expand_wildcards(["*.evtx"])]


@pytest.mark.parametrize(("is_terminal", "expected"), [(False, "Łódź".encode()), (True, b"\\u0141\xf3d\\u017a")])
def test_a_name_outside_the_code_page_is_printed(
    monkeypatch: pytest.MonkeyPatch, is_terminal: bool, expected: bytes
) -> None:
    class Output(io.BytesIO):
        def isatty(self) -> bool:
            return is_terminal

    output = Output()
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(output, encoding="cp1252"))
    monkeypatch.setattr(sys, "stderr", io.StringIO())
    safe_output.install()
    print("Łódź", end="", flush=True)
    assert output.getvalue() == expected


def test_the_status_line_is_erased_without_an_escape_sequence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "__stderr__", terminal := io.StringIO())
    status_line.show("12 of 16")
    status_line.show("done")
    assert terminal.getvalue().endswith("\rdone    \r")


@pytest.mark.parametrize("path", [r"\\server\share\a.toml", "//server/share/a.toml", r"\??\UNC\server\share\a.toml"])
@pytest.mark.parametrize("key", ["lab", "directory"])
def test_a_file_cannot_make_windows_log_on_to_a_server(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], key: str, path: str
) -> None:
    head = (
        'why = "x"' if key == "lab" else '[cluster]\nname = "C"\n[[node]]\nname = "A"\n[witness]\nkind = "file-share"'
    )
    file = tmp_path / "untrusted.toml"
    file.write_text(f"{head}\n{key} = '{path}'\n", encoding="utf-8")
    assert run(["check", str(file)]) == Exit.LAB_INVALID
    assert "not a network path" in capsys.readouterr().err
