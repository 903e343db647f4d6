"""The imitation of cmd.exe. Programs are not started here; test_endpoints.py and test_clients.py do that."""

import os
import subprocess
import tempfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from frontends.winrm.cmd import programs, syntax
from frontends.winrm.cmd.drive import Drive
from frontends.winrm.cmd.interpreter import Interpreter
from frontends.winrm.cmd.syntax import LineRefused


@pytest.fixture
def drive(tmp_path: Path) -> Path:
    (tmp_path / "Temp").mkdir()
    return tmp_path


def run(drive: Path, line: str) -> tuple[int, list[str], list[str]]:
    """Return the exit code, and the lines of output and of errors."""
    names = {"HVC_NODE": "HV1", "HVC_BIN": "/missing", "USERDOMAIN": "LAB", "USERNAME": "Administrator"}
    interpreter = Interpreter(Drive(drive), {**names, "Temp": str(drive / "Temp")}, "C:\\")
    with tempfile.TemporaryFile(buffering=0) as output, tempfile.TemporaryFile(buffering=0) as errors:
        code = interpreter.run(line, [output, output, errors])
        texts = [os.pread(stream.fileno(), 1 << 16, 0).decode().split("\r\n")[:-1] for stream in (output, errors)]
    return code, texts[0], texts[1]


@pytest.mark.parametrize(
    ("line", "code", "output"),
    [
        ('"echo "a & b" c"', 0, ['"a & b" c']),
        ('"echo a" b', 0, ["a b"]),
        ('cmd.exe /s /c "echo a& exit 3010" & echo b', 0, ["a", "b"]),
        ("exit 3010", 3010, []),
        ("echo a^&b & echo.& @ECHO", 0, ["a&b ", "", "ECHO is on."]),
        ("echo %temp% %unknown% 5% %CD%", 0, ["C:\\Temp %unknown% 5% C:\\"]),
        ("set A=1& echo %A%& cmd /c echo %A%", 0, ["%A%", "1"]),
        ("hostname && whoami || echo no", 0, ["HV1", "lab\\administrator"]),
        ("cmd /c exit 2 && echo a || echo b", 0, ["b"]),
        ("echo a|| echo b && echo c", 0, ["a"]),
        ("cmd /c exit 2 && echo a", 2, []),
        ("if exist C:\\missing echo a& echo b", 0, []),
        ("if not exist a\\b md a\\b& cd /d c:/A/b& cd", 0, ["C:\\a\\b"]),
        ('if /i "A"=="a" if 10 gtr 9 if not defined B echo yes', 0, ["yes"]),
        ("echo a1>f& echo b 1>>f& 2>nul type missing& type F& del /f /q f& type f 2>&1", 1, [
            "a1", "b ", "The system cannot find the file specified."
        ]),
        ("md a\\b& rd a 2>nul || rd /s /q a& if not exist a echo gone", 0, ["gone"]),
        ("rem & echo a", 0, []),
    ],
)  # fmt: skip
def test_line_runs_as_with_cmd_c(drive: Path, line: str, code: int, output: list[str]) -> None:
    assert run(drive, line) == (code, output, [])


def test_echo_appends_a_line_to_a_file_in_a_variable_folder(drive: Path) -> None:
    """OpenTofu and Packer upload files in this way."""
    for piece in ("aGVs", "bG8="):
        assert run(drive, f'echo {piece} >> "%TEMP%\\a b.tmp"') == (0, [], [])
    assert (drive / "Temp/a b.tmp").read_bytes() == b"aGVs \r\nbG8= \r\n"
    assert run(drive, "echo a > C:\\missing\\file") == (1, [], ["The system cannot find the path specified."])


def test_paths_cannot_leave_the_drive(drive: Path) -> None:
    assert run(drive, "echo a> ..\\..\\up& echo b> /Temp/rooted") == (0, [], [])
    assert {file.name for file in drive.rglob("*")} == {"Temp", "up", "rooted"}


@pytest.mark.parametrize(
    "rest",
    [
        "dir", "Get-ClusterNode", "ping -n 3 localhost", "C:\\setup.exe", "echo a | more", "(echo a)", "echo a ^",
        "for %i in (a) do echo %i", "goto end", "if exist a (echo a)", "if a lss b echo a", "if 010 equ 8 echo a",
        "set /a A=1", "set", "set Path=C:\\", "set DOTNET_STARTUP_HOOKS=", "echo %RANDOM%", "echo %APPDATA%",
        "echo %TEMP:~0,2%", "del *.tmp", "rd /s Temp", "type a b", "echo a > D:\\a", "echo a > \\\\HV2\\c$\\a",
        "echo a 3> b", "echo a >", "echo a &&", "cmd /k echo", "cmd /c dir", "call :label", "exit now", "whoami /all",
        "echo a\necho b", "if exist missing dir", "powershell -Version 2 -c 1", "md C:\\ClusterStorage\\a",
        pytest.param("echo " + "a" * 8200, id="too long"),
    ],
)  # fmt: skip
def test_line_with_anything_else_is_refused_before_it_starts(drive: Path, rest: str) -> None:
    with pytest.raises(LineRefused):
        run(drive, f"echo a> started & {rest}")
    assert not (drive / "started").exists()


def test_batch_file_has_arguments_variables_and_an_errorlevel(drive: Path) -> None:
    (drive / "Temp/fail.bat").write_text("@exit /b %1\n")
    lines = [
        "echo shown", "@echo off", ":: a comment", 'set "Name=%~1"', "echo %NAME%,%2,%unknown%,100%%,%~dp0",
        "call fail.bat 5", "echo %errorlevel%", "if errorlevel 6 exit 1",
        "if %errorlevel% neq 0 fail.bat 7", "echo not reached",
    ]  # fmt: skip
    (drive / "Temp/my setup.cmd").write_text("\r\n".join(lines))
    output = ["", "C:\\Temp>echo shown", "shown", "a b,c,,100%,C:\\Temp\\", "5"]
    assert run(drive, 'cd Temp & "C:/Temp/my setup.cmd" "a b" c') == (7, output, [])
    assert run(drive, '"C:\\Temp\\missing file.cmd" a')[0] == 1


@pytest.mark.parametrize("line", ["dir", "%tool%", "call b.cmd", "call a.cmd", "echo %~nx0"])
def test_batch_file_is_refused_before_its_first_line(drive: Path, line: str) -> None:
    (drive / "a.cmd").write_text(f"echo a> started\nset tool=reg\n{line}\n")
    (drive / "b.cmd").write_text("dir\n")
    with pytest.raises(LineRefused, match=r"C:\\a.cmd, line 3: "):
        run(drive, "a.cmd")
    assert not (drive / "started").exists()


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ('"C:\\Program Files\\PowerShell\\7\\pwsh.exe" -c 1', '"C:\\Program Files\\PowerShell\\7\\pwsh.exe" -c 1'),
        ('"C:\\a.cmd b.cmd"', "C:\\a.cmd b.cmd"),
        ('"C:\\a b.cmd" "c"', 'C:\\a b.cmd" "c'),
        ('""C:\\a b.cmd" "c""', '"C:\\a b.cmd" "c"'),
    ],
)
def test_outer_quotes_stay_only_around_the_name_of_a_program(line: str, expected: str) -> None:
    assert syntax.without_outer_quotes(line) == expected


@given(st.lists(st.text(' \t"\\aé')))
def test_split_reverses_the_quoting_of_windows(arguments: list[str]) -> None:
    """`list2cmdline` quotes as the C runtime of Windows expects."""
    assert syntax.split(subprocess.list2cmdline(arguments)) == arguments


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("PowerShell -ep Bypass Get-Date -f x", "-ep Bypass -Command Get-Date -f x"),
        ("C:\\7\\pwsh.exe -nop a.ps1 b", "-nop -File /local/a.ps1 b"),
        (
            "powershell.exe -ExecutionPolicy Bypass -f a.ps1 -File b",
            "-ExecutionPolicy Bypass -File /local/a.ps1 -File b",
        ),
        ("powershell -NonInteractive -EncodedCommand MQA=", "-NonInteractive -EncodedCommand MQA="),
    ],
)
def test_powershell_gets_a_local_script_or_a_command(tmp_path: Path, line: str, expected: str) -> None:
    """An argument without a name is a command for Windows PowerShell, and a file for PowerShell 7."""
    (tmp_path / "powershell").symlink_to("/pwsh")
    program, *arguments = line.split()
    argv = programs.command_line(program, arguments, tmp_path, Path("/local").joinpath)
    assert argv == ["/pwsh", "-NoLogo", "-NoProfile", *expected.split()]
