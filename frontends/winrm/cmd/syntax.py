"""Parses the command lines of cmd.exe and of the programs that it starts. Nothing here has an effect."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, TypeAlias

MAX_LINE: Final = 8191
"""The longest line that cmd.exe accepts."""

_WORD: Final = r'(?:"[^"]*"|[^\s"&|<>^,;=])+'
_CONDITION: Final = re.compile(
    rf"if\s+(?P<ignore_case>/i\s+)?(?P<negated>not\s+)?(?:(?P<test>errorlevel|exist|defined)\s+"
    rf"|(?P<left>{_WORD})(?:\s*==\s*|\s+(?P<comparison>equ|neq|lss|leq|gtr|geq)\s+))(?P<right>{_WORD})\s+",
    re.IGNORECASE,
)
_PART: Final = re.compile(
    rf"(?P<redirection>(?P<handle>(?<![^\s,;=&|])\d)?(?P<mode>>>|[<>])(?:&(?P<other>\d)|\s*(?P<file>{_WORD}))?)"
    r'|\^(?P<escaped>.)|"[^"]*"?|[^&|^]'
)
_ARGUMENT: Final = re.compile(r'(?P<slashes>\\*+)"|(?P<space>[ \t]+)|\\+|[^\\" \t]+')
_VARIABLE: Final = re.compile(r"%([^%]+)%")
_BATCH_VARIABLE: Final = re.compile(r"%(?:(?P<argument>[\d*]|~[a-zA-Z]*\d?)|(?P<name>[^%]*)%|)")


class LineRefused(Exception):
    """A line is invalid, or needs more than this imitation offers. The message is for the user."""


def not_emulated(what: str) -> LineRefused:
    """Return the error for something that only the real cmd.exe can do."""
    return LineRefused(
        f"{what} is not emulated by hvcluster's cmd.exe. Use `powershell -Command` or `powershell -File`."
    )


@dataclass(frozen=True, slots=True)
class HandleRedirection:
    """`mode` is <, > or >>. `target` is a file name or another handle."""

    handle: int
    mode: str
    target: str | int


@dataclass(frozen=True, slots=True)
class SimpleCommand:
    """One command. `text` keeps its quotation marks and spaces, but has no carets or redirections."""

    text: str
    redirections: Sequence[HandleRedirection] = ()


@dataclass(frozen=True, slots=True)
class If:
    """`test` is errorlevel, exist or defined, which take only `right`, or else == or a comparison such as neq."""

    test: str
    left: str
    right: str
    negated: bool
    ignore_case: bool
    then: Node


@dataclass(frozen=True, slots=True)
class CommandChain:
    """Commands that are joined by `operator`, which is &, || or &&."""

    operator: str
    parts: Sequence[Node]


Node: TypeAlias = SimpleCommand | If | CommandChain


def parse(line: str) -> Node:
    """Parse a line whose variables are already expanded. Raises LineRefused."""
    if len(line) > MAX_LINE:
        raise LineRefused("The command line is too long.")
    if "\n" in line:
        raise not_emulated("A line break in a command line")
    return _chain(line, ("&", "||", "&&"))[0]


def _chain(rest: str, operators: Sequence[str]) -> tuple[Node, str]:
    """Return the first node and the text after it. `operators` are in rising order of precedence."""
    if not operators:
        return _command(rest.lstrip("@ \t"))
    parts = []
    while True:
        part, rest = _chain(rest, operators[1:])
        parts.append(part)
        if not rest.startswith(operators[0]):
            return (CommandChain(operators[0], parts) if len(parts) > 1 else part), rest
        rest = rest.removeprefix(operators[0])
        if part == SimpleCommand("") or (operators[0] != "&" and not rest.strip()):
            raise LineRefused("The syntax of the command is incorrect.")


def _command(rest: str) -> tuple[Node, str]:
    if re.match(r"rem(\s|$)|:", rest, re.IGNORECASE):
        return SimpleCommand("rem"), ""
    if rest.startswith(("(", ")")):
        raise not_emulated("A block in parentheses")
    if found := _CONDITION.match(rest):  # the condition governs the rest of the line
        test, then = (found["test"] or found["comparison"] or "==").lower(), parse(rest[found.end() :])
        return If(
            test, found["left"] or "", found["right"], bool(found["negated"]), bool(found["ignore_case"]), then
        ), ""
    text, redirections, at = "", [], 0
    while part := _PART.match(rest, at):
        at = part.end()
        if part["redirection"]:
            redirections.append(_redirection(part))
        else:
            text += part["escaped"] or part[0]
    rest = rest[at:]
    if rest == "^":
        raise not_emulated("A line that is continued with ^")
    if rest.startswith("|") and not rest.startswith("||"):
        raise not_emulated("A pipe")
    return SimpleCommand(text.lstrip(), tuple(redirections)), rest


def _redirection(part: re.Match[str]) -> HandleRedirection:
    handle = int(part["handle"] or part["mode"] != "<")
    if not part["other"] and not part["file"]:
        raise LineRefused("The syntax of the command is incorrect.")
    if handle > 2 or int(part["other"] or 0) > 2 or part.string.startswith(("^", '"'), part.end()):
        raise not_emulated(f"The redirection {part[0]}")
    return HandleRedirection(
        handle, part["mode"], int(part["other"]) if part["other"] else part["file"].replace('"', "")
    )


def expand(line: str, variable: Callable[[str], str | None]) -> str:
    """Replace each %NAME% in a command line. A name for which `variable` returns None stays as it is."""
    done, at = "", 0
    while found := _VARIABLE.search(line, at):
        value = variable(found[1])
        end = found.end() - 1 if value is None else found.end()  # the second % may begin another name
        done += line[at:end] if value is None else line[at : found.start()] + value
        at = end
    return done + line[at:]


def expand_batch(line: str, variable: Callable[[str], str | None], argument: Callable[[str], str]) -> str:
    """Replace %%, each %NAME% and each argument such as %1 in a line of a batch file. An unknown name is removed."""

    def value(found: re.Match[str]) -> str:
        if found["argument"]:
            return argument(found["argument"])
        return "%" if found["name"] == "" else (found["name"] and variable(found["name"])) or ""

    return _BATCH_VARIABLE.sub(value, line)


def without_outer_quotes(line: str, *, always: bool = False) -> str:
    """Remove the first and the last quotation mark, as /C does (see `cmd /?`). `always` is the option /S.

    They stay if they enclose only the name of a program with spaces. That is decided by the name, not by the file.
    """
    line = line.lstrip()
    program = re.fullmatch(r'"[a-z]:[\\/][^"&<>()@^|:]* [^"&<>()@^|:]*\.(exe|cmd|bat)"[^"]*', line, re.IGNORECASE)
    if not line.startswith('"') or (program and not always and not re.search(r'\.(exe|cmd|bat) .*"', line, re.I)):
        return line
    return "".join(line[1:].rsplit('"', 1))


def words(text: str) -> list[str]:
    """Split the arguments of a batch file or an internal command. Each keeps its quotation marks."""
    return re.findall(r'(?:"[^"]*"?|[^\s",;=])+', text)


def split(line: str) -> list[str]:
    """Split a program's arguments at unquoted spaces. A backslash is special only in front of a quotation mark."""
    arguments: list[str] = []
    quoted, between = False, True
    for token in _ARGUMENT.finditer(line):
        if token["space"] and not quoted:
            between = True
            continue
        if between:
            arguments.append("")
            between = False
        if token["slashes"] is None:
            arguments[-1] += token[0]
        else:
            pairs, escaped = divmod(len(token["slashes"]), 2)
            arguments[-1] += "\\" * pairs + '"' * escaped
            quoted ^= not escaped
    return arguments
