"""Untrusted files: what they may do without --trust, and how their text is escaped on a terminal."""

import json
import os
import pty
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from rich.table import Table

from frontends.cli import run
from frontends.cli.cluster import execute
from frontends.cli.lab.host_access import host_access
from model.errors import Exit, Failure
from model.formats.control_characters import escape_controls
from model.lab import lab_file
from model.lab.scenario_file import parse
from orchestrator import safe_output
from orchestrator.images import vhd_file
from orchestrator.operate.vms.guest_commands import GuestCommandResult
from orchestrator.scenario.lab import lab_for
from tests.scenarios.files import ALL
from tests.support.hvc import Hvc

LAB = """
[cluster]
name = "FOREIGN"
profile = "ws2016"
timing = "lab"
[[node]]
name = "A"
transport = "iscsi"
[[lun]]
id = 2
size = "16 MiB"
"""
ROLE = '[[group]]\nname = "Shop"\nlun = 2\n[[group.resource]]\nname = "R"\ntype = "{}"\nproperties = {{ {} }}\n'
GUEST = """
[[guest_cluster]]
name = "INNER"
[[guest_cluster.node]]
name = "G"
lun = 2
[[guest_cluster.lun]]
id = 3
size = "16 MiB"
[[guest_cluster.group]]
name = "Shop"
lun = 3
[[guest_cluster.group.resource]]
name = "R"
type = "Generic Service"
properties = { command_line = "true" }
"""
SCENARIO = """
why = "runs a command"
[[lab.group]]
name = "Shop"
[[lab.group.resource]]
name = "R"
type = "Generic Application"
properties = {{ command_line = "touch {}" }}
[[step]]
wait_s = 1
"""


@pytest.mark.parametrize(
    ("text", "targets"),
    [
        (ROLE.format("Generic Application", 'command_line = "true", current_directory = "/srv"'), ["true", "/srv"]),
        (ROLE.format("Generic Script", 'script_file = "/s.py", name = "x"'), ["name=x", "/s.py"]),
        ('[[lun]]\nid = 9\nsize = "1 MiB"\n[[vm]]\nname = "DB"\nlun = 9\nimage = "db.vhdx"', ["HERE/db.vhdx"]),
        (ROLE.format("Database", 'address = "0.0.0.0"'), ["0.0.0.0"]),
        (ROLE.format("IP Address", 'address = "", port = 80'), [""]),
        (ROLE.format("IP Address", 'address = "127.0.0.2", port = 80'), []),
        (ROLE.format("Network Name", 'name = "shop"'), []),
        (GUEST, ["true"]),
        ('[network]\nbind = "0.0.0.0"', ["0.0.0.0"]),
        ('[witness]\nkind = "file-share"\ndirectory = "."', ["HERE"]),
        ('[witness]\nkind = "cloud"\naccount = "secret"', ["HERE/secret", "https://me.blob.core.windows.net"]),
    ],
)
def test_host_access_lists_commands_paths_and_addresses(tmp_path: Path, text: str, targets: list[str]) -> None:
    """Each field that reaches outside the lab is listed, in guest clusters too; loopback addresses are not."""
    (tmp_path / "secret").write_text("AccountName=me;AccountKey=YWJj")
    found = host_access(lab_file.parse(LAB + text, str(tmp_path / "lab.toml")))
    assert [access.target.replace(str(tmp_path), "HERE") for access in found] == targets


def test_host_access_lists_the_chap_file(tmp_path: Path) -> None:
    """The array reads the secrets from a path that the file chooses."""
    (tmp_path / "chap").touch()
    text = LAB.replace('transport = "iscsi"', "") + '[iscsi]\nchap = "chap"'
    (access,) = host_access(lab_file.parse(text, str(tmp_path / "lab.toml")))
    assert str(access) == f'[iscsi] reads the file "{tmp_path}/chap"'


@pytest.mark.parametrize("command", [["up"], ["serve"], ["compose", "definition"], ["run"], ["run", "--compose"]])
def test_commands_refuse_an_untrusted_file_and_start_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], command: list[str]
) -> None:
    """The refusal and `hvc check` both show the command; no state is created."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    file, marker = tmp_path / "foreign.toml", tmp_path / "ran"
    lab = LAB + ROLE.format("Generic Application", f'command_line = "touch {marker}"')
    file.write_text(SCENARIO.format(marker) if command[0] == "run" else lab)
    listed = f"resource 'R' of Shop runs the command \"touch {marker}\""
    assert run(["check", str(file)]) == Exit.OK
    assert listed in capsys.readouterr().out
    output = [str(tmp_path / "cluster.json")] if command[0] == "compose" else []
    assert run([*command, str(file), *output]) == Exit.REFUSED
    error = capsys.readouterr().err
    assert listed in error
    assert "--trust" in error
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.parametrize("kind", ["Application", "Script"])
def test_simulator_runs_no_command_and_no_script(tmp_path: Path, kind: str) -> None:
    marker = tmp_path / "ran"
    script = tmp_path / "script.py"
    script.write_text(f"open({str(marker)!r}, 'w')")
    text = SCENARIO.format(marker)
    if kind == "Script":
        text = text.replace("Application", kind).replace(f'command_line = "touch {marker}', f'script_file = "{script}')
    file = tmp_path / "foreign.toml"
    file.write_text(f'{text}[verdict]\nverify = "touch {marker}"\n')
    assert run(["sim", "run", str(file)]) == Exit.INCONCLUSIVE  # it has a verdict, but no fault
    assert not marker.exists()


def test_shipped_scenarios_need_no_trust() -> None:
    """The examples run as the documentation shows them."""
    assert [file.name for file in ALL if host_access(lab_for(parse(str(file), file.read_bytes())))] == []


@pytest.mark.system
@pytest.mark.needs("qemu-img")
def test_image_with_a_backing_file_outside_its_folder_is_refused(tmp_path: Path) -> None:
    """An import must not copy other files of this machine into a VM, also through a second image."""
    folder = tmp_path / "download"
    folder.mkdir()
    for base in (tmp_path / "private", folder / "base"):
        base.write_bytes(bytes(1 << 20))
    for name, backing, kind in (("near", "base", "raw"), ("far", "../private", "raw"), ("indirect", "far", "qcow2")):
        subprocess.run(["qemu-img", "create", "-qf", "qcow2", "-b", backing, "-F", kind, folder / name], check=True)
    with vhd_file.opened(folder / "near"):
        pass
    for name in ("far", "indirect"):
        with pytest.raises(Failure, match="private, which is outside its folder"), vhd_file.opened(folder / name):
            pass


@pytest.mark.system
@pytest.mark.needs("qemu-img")
@pytest.mark.parametrize("kind", ["qcow2", "vmdk"])
def test_image_with_a_data_file_or_extent_outside_its_folder_is_refused(tmp_path: Path, kind: str) -> None:
    image = tmp_path / "download" / f"disk.{kind}"
    image.parent.mkdir()
    data = image.with_name("disk-flat.vmdk")
    option = f"data_file={data}" if kind == "qcow2" else "subformat=monolithicFlat"
    subprocess.run(["qemu-img", "create", "-qf", kind, "-o", option, image, "1M"], check=True)
    data.symlink_to(data.rename(tmp_path / "private"))
    with pytest.raises(Failure, match="outside its folder"), vhd_file.opened(image):
        pass


@pytest.mark.system
def test_no_process_imports_from_the_current_folder(tmp_path: Path) -> None:
    """A lab with a console, and the simulator's worker pool, start in a folder whose modules shadow the ones we use."""
    hvc = Hvc(tmp_path, cold=True)
    for module in ("json", "multiprocessing", "orchestrator", "runtime", "signal", "pickle"):
        (tmp_path / f"{module}.py").write_text(f"open({str(tmp_path / 'imported')!r}, 'a').write(__name__)")
    (tmp_path / "lab.toml").write_text(LAB)
    try:
        started = hvc("up", "--console")
    finally:
        hvc("down", "--purge")
    explored = hvc("sim", "explore", "--seeds", "2", "--workers", "2", "--nodes", "2", "--vms", "1")
    assert not (tmp_path / "imported").exists()
    assert (started.returncode, explored.returncode) == (Exit.OK, Exit.OK), started.stderr + explored.stderr


CONTROLS = "\x1b[31m\x07\x08\r\x7f\x9b\u202e"
ESCAPED = r"\u001b[31m\u0007\u0008\u000d\u007f\u009b\u202e"


def test_escaping_keeps_text_and_the_value_of_json() -> None:
    """Tabs, line ends and letters stay; `--json` output still parses to the same value."""
    assert escape_controls(f"grüße\t{CONTROLS}\r\n") == f"grüße\t{ESCAPED}\r\n"
    assert json.loads(escape_controls(json.dumps(CONTROLS, ensure_ascii=False))) == CONTROLS


@pytest.mark.system
@pytest.mark.parametrize("encoding", ["utf-8", "ascii"])
@pytest.mark.parametrize("command", ["check", "explain"])
def test_control_characters_do_not_reach_a_terminal(tmp_path: Path, command: str, encoding: str) -> None:
    """A file's name appears on standard output (`check`) or in an error (`explain`), escaped."""
    file = tmp_path / f"{CONTROLS}.toml"
    file.write_text(LAB)
    reader, terminal = pty.openpty()
    with open(reader, "rb", buffering=0) as screen, open(terminal, "wb") as output:
        argv = [str(Path(sys.executable).with_name("hvc")), command, str(file)]
        subprocess.run(
            argv, stdout=output, stderr=output, env={**os.environ, "PYTHONIOENCODING": encoding}, check=False
        )
        printed = screen.read(4096).decode()
    assert r"\u001b[31m\u0007\u0008" in printed
    assert printed.replace("\r\n", "").isprintable()


@pytest.mark.system
def test_control_characters_do_not_enter_a_pipe(tmp_path: Path) -> None:
    (tmp_path / f"{CONTROLS}.toml").write_text(LAB)
    printed = Hvc(tmp_path, cold=True)("check", f"{CONTROLS}.toml").stdout
    assert r"\u0007\u0008" in printed
    assert printed.replace("\n", "").isprintable()


def test_styled_output_escapes_its_text_and_ignores_markup(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The two ways past the filter, `echo` and `rich_console`, emit only our own colours."""
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    safe_output.echo(safe_output.styled(CONTROLS, bold=True), CONTROLS)
    assert capsys.readouterr().out == f"\x1b[1m{ESCAPED}\x1b[0m{ESCAPED}\n"
    table = Table.grid()
    table.add_row("[/x][link=http://a]\x1b[31m and more text")
    safe_output.rich_console().print(table)
    printed = capsys.readouterr().out
    assert r"[/x][link=http://a]\u001b[31m" in printed
    assert "\x1b" not in printed


@pytest.mark.parametrize("terminal", ["stdout", "stderr"])
def test_exec_escapes_for_a_terminal_and_keeps_the_bytes_for_a_file(
    monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes], terminal: str
) -> None:
    data = CONTROLS.encode() + b"\x9b\n"
    guest = AsyncMock(return_value=GuestCommandResult(0, data, data, truncated=False))
    monkeypatch.setattr("orchestrator.operate.vms.guest_commands.run_in_guest", guest)
    monkeypatch.setattr("orchestrator.observe.observer.Observer", nullcontext)
    monkeypatch.setattr(execute, "current_driver", lambda _: None)
    monkeypatch.setattr(getattr(sys, terminal), "isatty", lambda: True)
    assert run(["exec", "DB", "--no-input", "true"]) == Exit.OK
    printed = capsysbinary.readouterr()
    expected = {"stdout": data, "stderr": data, terminal: f"{ESCAPED}\\x9b\n".encode()}
    assert {"stdout": printed.out, "stderr": printed.err} == expected
