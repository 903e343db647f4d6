"""Runs command lines and batch files.

Nothing may run halfway because a later part is not emulated. So every line and batch file is first rehearsed: a copy of
the interpreter takes all branches and prepares each command, but runs only `set` and `cd`, which change only that copy.

As in cmd.exe, a command has a result, which `&&`, `||` and /C use, and only some commands also set ERRORLEVEL.
"""

import contextlib
import ntpath
import operator
import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final, TypeAlias

from model.values import replace

from . import files, programs, syntax
from .drive import Drive
from .syntax import CommandChain, If, LineRefused, Node, SimpleCommand, not_emulated

MAX_BATCH_BYTES: Final = 1 << 20
_RESERVED_VARIABLES: Final = re.compile(r"PATH|PSModulePath|DOTNET_STARTUP_HOOKS|HVC_.*", re.IGNORECASE)
_MISSING_VARIABLES: Final = re.compile(
    r"DATE|TIME|RANDOM|CMD(CMDLINE|EXTVERSION)|OS|COMSPEC|PATHEXT|PUBLIC|ALLUSERSPROFILE|(LOCAL)?APPDATA|LOGONSERVER"
    r"|HOME(DRIVE|PATH)|NUMBER_OF_PROCESSORS|PROCESSOR_\w+|(COMMON)?PROGRAM(FILES|FILES\(X86\)|W6432)",
    re.IGNORECASE,
)
"""Windows always has these, so they must not expand to nothing."""
_NUMBER: Final = re.compile(r"0|-?[1-9]\d{0,9}")
_COMPARISONS: Final[dict[str, Callable[[int, int], bool]]] = {
    "equ": operator.eq, "neq": operator.ne, "lss": operator.lt, "leq": operator.le, "gtr": operator.gt,
    "geq": operator.ge,
}  # fmt: skip

Streams: TypeAlias = Sequence[BinaryIO]
"""Standard input, output and error, without buffers."""
_Action: TypeAlias = Callable[[Streams], int]
"""A prepared command. It returns its result, or raises OSError."""


def is_reserved(variable: str) -> bool:
    """Return True for the variables that make PowerShell a session on the node, which a client cannot change."""
    return _RESERVED_VARIABLES.fullmatch(variable) is not None


class _Exit(Exception):
    """Ends the interpreter, or only its current batch file."""

    def __init__(self, result: int, *, batch_only: bool) -> None:
        self.result, self.batch_only = result, batch_only


@dataclass(frozen=True, slots=True)
class _Batch:
    """A running batch file. `name` is how it was called, and `path` is its full Windows path."""

    name: str
    path: str
    arguments: str

    def argument(self, name: str) -> str:
        """Return the value of %`name`. Raises LineRefused."""
        if name == "*":
            return self.arguments
        if name.lower() == "~dp0":
            return ntpath.join(ntpath.dirname(self.path), "")
        if not re.fullmatch(r"~?\d", name):
            raise not_emulated(f"The argument %{name}")
        value = dict(enumerate([self.name, *syntax.words(self.arguments)])).get(int(name[-1]), "")
        return value.strip('"') if name.startswith("~") else value


@dataclass(slots=True)
class Interpreter:
    """One cmd.exe. `directory` is a Windows path. Its methods raise LineRefused."""

    drive: Drive
    environment: dict[str, str]
    directory: str
    errorlevel: int = 0
    echo: bool = True
    batches: tuple[_Batch, ...] = ()
    rehearsing: bool = False

    def run(self, line: str, streams: Streams) -> int:
        """Run a line as `cmd /C` does, and return the exit code."""
        return self._cmd(f"/c {line}")(streams)

    def run_program(self, line: str, streams: Streams) -> int:
        """Start a program without interpreting its command line, and return the exit code."""
        return self._program(line)(streams)

    def _rehearse(self, work: Callable[[Interpreter, Streams], object]) -> None:
        with Path(os.devnull).open("r+b", buffering=0) as null:
            work(replace(self, environment=dict(self.environment), rehearsing=True), [null] * 3)

    def _variable(self, name: str) -> str | None:
        values = {"ERRORLEVEL": str(self.errorlevel), "CD": self.directory}
        values |= {key.upper(): self.drive.to_windows(value) for key, value in self.environment.items()}
        bare, colon, _ = name.upper().partition(":")
        if (colon and bare in values) or (bare not in values and _MISSING_VARIABLES.fullmatch(bare)):
            raise not_emulated(f"%{name}%")
        return values.get(name.upper())

    def _local(self, path: str) -> Path:
        """Return the file for an internal command. Only PowerShell knows which files a shared volume has."""
        if self.drive.absolute(path, self.directory).lower().split("\\")[1] == "clusterstorage":
            raise not_emulated("Access to C:\\ClusterStorage")
        return self._script(path)

    def _script(self, path: str) -> Path:
        return self.drive.to_local(path, self.directory)

    def _execute(self, node: Node, streams: Streams) -> int:
        match node:
            case CommandChain():
                result = 0
                for part in node.parts:
                    result = self._execute(part, streams)
                    if result and node.operator == "||":
                        self.errorlevel = result
                    if not self.rehearsing and node.operator == ("&&" if result else "||"):
                        break
                return result
            case If():
                return self._execute(node.then, streams) if self._holds(node) != node.negated or self.rehearsing else 0
            case SimpleCommand():
                return self._execute_command(node, streams)

    def _holds(self, condition: If) -> bool:
        test, left, right = condition.test, condition.left, condition.right
        if test == "exist":
            return self._local(right).exists()
        if test == "defined":
            return self._variable(right) is not None
        if test == "errorlevel":
            test, left = "geq", str(self.errorlevel)
        if test != "==" and _NUMBER.fullmatch(left) and _NUMBER.fullmatch(right):
            return _COMPARISONS[test](int(left), int(right))
        if test != "==" and (test not in ("equ", "neq") or (left[0].isdigit() and right[0].isdigit())):
            raise not_emulated(f"The comparison {left} {test} {right}")
        return (left.lower() == right.lower() if condition.ignore_case else left == right) != (test == "neq")

    def _execute_command(self, command: SimpleCommand, streams: Streams) -> int:
        action = self._prepare(command.text)
        targets = [self._target(redirection.target) for redirection in command.redirections]
        if self.rehearsing:
            if re.match(r"(set|cd|chdir)\s", command.text, re.IGNORECASE):
                action(streams)
            return 0
        streams = list(streams)
        with contextlib.ExitStack() as stack:
            try:
                for redirect, target in zip(command.redirections, targets, strict=True):
                    mode = {"<": "rb", ">": "wb", ">>": "ab"}[redirect.mode]
                    opened = streams[target] if isinstance(target, int) else stack.enter_context(target.open(mode, 0))
                    streams[redirect.handle] = opened  # type: ignore[assignment]  # all three modes are binary
                return action(streams)
            except OSError as error:
                _print(streams[2], files.describe(error))
                return 1

    def _target(self, target: str | int) -> Path | int:
        if isinstance(target, int):
            return target
        if re.fullmatch(r"con|prn|aux|(com|lpt)\d", target, re.IGNORECASE):
            raise not_emulated(f"The device {target}")
        return Path(os.devnull) if target.lower() in ("nul", "nul:") else self._local(target)

    def _prepare(self, text: str) -> _Action:
        """Check a command, and return the function that runs it."""
        if found := re.fullmatch(r"echo(?:([\s.:(,;=])(.*))?", text, re.IGNORECASE):
            return self._echo(found[2] or "", literal=bool((found[1] or "").strip()))
        name, rest = _first_word(text)
        internal = {"set": self._set, "cd": self._cd, "chdir": self._cd, "exit": self._exit, "call": self._call}
        if name.lower() in ("", "rem"):
            return lambda _: 0
        if name.lower() in internal:
            return internal[name.lower()](rest)
        if name.lower() in files.COMMANDS:
            return self._file_command(name.lower(), rest)
        return self._setting_errorlevel(self._program(text))

    def _setting_errorlevel(self, action: _Action) -> _Action:
        def run(streams: Streams) -> int:
            try:
                self.errorlevel = action(streams)
            except OSError:
                self.errorlevel = 1
                raise
            return self.errorlevel

        return run

    def _echo(self, text: str, *, literal: bool) -> _Action:
        word = None if literal else text.strip().lower()
        if word == "/?":
            raise not_emulated("echo /?")

        def run(streams: Streams) -> int:
            if word in ("on", "off"):
                self.echo = word == "on"
            else:
                _print(streams[1], f"ECHO is {'on' if self.echo else 'off'}." if word == "" else text)
            return 0

        return run

    def _set(self, text: str) -> _Action:
        name, equals, value = (text[1:].rsplit('"', 1)[0] if text.startswith('"') else text).partition("=")
        if not name or not equals or name.startswith("/") or is_reserved(name):
            raise not_emulated(f"set {name}".strip())

        def run(_: Streams) -> int:
            for spelling in {name, *(variable for variable in self.environment if variable.upper() == name.upper())}:
                self.environment[spelling] = value
                if not value:
                    del self.environment[spelling]
            if self.batches and self.batches[-1].path.lower().endswith(".cmd"):
                self.errorlevel = 0
            return 0

        return run

    def _cd(self, text: str) -> _Action:
        path = re.sub(r"(?i)^/d\s+", "", text).strip()
        target = self.drive.absolute(path, self.directory)

        def run(streams: Streams) -> int:
            if not self._local(target).is_dir():
                _print(streams[2], "The system cannot find the path specified.")
                return 1
            self.directory = self.drive.to_windows(str(self._local(target)))
            if not path:
                _print(streams[1], self.directory)
            return 0

        return self._setting_errorlevel(run)

    def _exit(self, text: str) -> _Action:
        found = re.fullmatch(r"(/b)?\s*(-?\d{1,10})?\s*", text, re.IGNORECASE)
        if found is None:
            raise not_emulated(f"exit {text}")

        def run(_: Streams) -> int:
            self.errorlevel = int(found[2] or self.errorlevel)
            raise _Exit(self.errorlevel, batch_only=bool(found[1]))

        return run

    def _file_command(self, name: str, text: str) -> _Action:
        command, words = files.COMMANDS[name], [self.drive.to_windows(word) for word in syntax.words(text)]
        switches = "".join(sorted("".join(word for word in words if word.startswith("/")).lower().replace("/", "")))
        paths = [self._local(word) for word in words if not word.startswith("/")]
        if (
            len(paths) != 1
            or switches not in command.switches
            or any("/" in word[1:] and word[0] not in '"/' for word in words)
        ):
            raise not_emulated(f"{name} {text}".strip())

        def run(streams: Streams) -> int:
            command.run(paths[0], switches, streams[1])
            return 0

        return run if name in ("rd", "rmdir") else self._setting_errorlevel(run)

    def _call(self, text: str) -> _Action:
        if not text or re.search(r"^:|[%^]", text):
            raise not_emulated(f"call {text}".strip())
        return self._setting_errorlevel(self._program(text, called=True))

    def _program(self, text: str, *, called: bool = False) -> _Action:
        word, rest = _first_word(text)
        program = word.replace('"', "")
        name = programs.base_name(program)
        if name == "cmd":
            return self._cmd(rest)
        if name in ("hostname", "whoami") and not rest:
            account = f"{self.environment['USERDOMAIN']}\\{self.environment['USERNAME']}".lower()
            return lambda streams: _print(streams[1], account if name == "whoami" else self.environment["HVC_NODE"])
        if name.endswith((".bat", ".cmd")):
            return self._batch(_Batch(word, self.drive.absolute(program, self.directory), rest.strip()), called=called)
        argv = programs.command_line(program, syntax.split(rest), Path(self.environment["HVC_BIN"]), self._script)
        return lambda streams: programs.run(argv, self.environment, self._script("."), streams)

    def _cmd(self, text: str) -> _Action:
        found = re.fullmatch(r"((?:/[dqs]\s*)*)/c(.*)", text, re.IGNORECASE | re.DOTALL)
        if found is None:
            raise not_emulated(f"cmd {text}".strip())
        options = found[1].lower()
        child = Interpreter(self.drive, dict(self.environment), self.directory, echo="q" not in options)
        line = syntax.parse(
            syntax.expand(syntax.without_outer_quotes(found[2], always="s" in options), child._variable)
        )
        child._rehearse(lambda copy, null: copy._execute(line, null))

        def run(streams: Streams) -> int:
            try:
                return child._execute(line, streams)
            except _Exit as end:
                return end.result

        return run

    def _batch(self, batch: _Batch, *, called: bool) -> _Action:
        file = self._script(batch.path)
        if any(running.path == batch.path for running in self.batches):
            raise not_emulated("A batch file that calls itself")
        if not file.is_file():  # an earlier command may yet create it
            message = f"'{batch.name}' is not recognized as an internal or external command,"
            return lambda streams: _print(streams[2], f"{message}\r\noperable program or batch file.") or 1
        if file.stat().st_size > MAX_BATCH_BYTES:
            raise not_emulated("A batch file of more than 1 MiB")
        lines = os.fsdecode(file.read_bytes()).replace("\r", "").split("\n")
        self._rehearse(lambda copy, null: copy._run_lines(batch, lines, null))

        def run(streams: Streams) -> int:
            result = self._run_lines(batch, lines, streams)
            if self.batches and not called:  # without `call`, control does not return to the calling batch file
                raise _Exit(result, batch_only=True)
            return self.errorlevel if called else result

        return run

    def _run_lines(self, batch: _Batch, lines: Sequence[str], streams: Streams) -> int:
        callers, self.batches, result = self.batches, (*self.batches, batch), 0
        try:
            for number, source in enumerate(lines, 1):
                try:
                    line = syntax.expand_batch(source, self._variable, batch.argument).lstrip()
                    if line and not line.startswith(":"):
                        if self.echo and not line.startswith("@"):
                            _print(streams[1], f"\r\n{self.directory}>{line}")
                        result = self._execute(syntax.parse(line), streams)
                except LineRefused as error:
                    raise LineRefused(f"{batch.path}, line {number}: {error}") from None
        except _Exit as end:
            if not end.batch_only:
                raise
            return end.result
        finally:
            self.batches = callers
        return result


def _first_word(text: str) -> tuple[str, str]:
    """Return the first word of a command with its quotation marks, and the text after the spaces that follow it."""
    found = re.match(r'((?:"[^"]*"?|[^\s"])*)\s*', text)
    assert found is not None, "the pattern matches an empty text"
    return found[1], text[found.end() :]


def _print(stream: BinaryIO, text: str) -> int:
    """Write a line, and return 0."""
    stream.write(os.fsencode(f"{text}\r\n"))
    return 0
