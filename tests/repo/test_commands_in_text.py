"""Every `hvc` command in a message, a document, a script or a test exists, and so do its options."""

import ast
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

import click
import pytest

from frontends.cli.grammar import GUESSES
from tests.repo import tree
from tests.repo.command_tree import commands, options_of

pytestmark = pytest.mark.lint

WITH_WRONG_COMMANDS = ("tests/repo/test_grammar.py", "tests/repo/test_commands_in_text.py")
RUNNERS = {"hvc", "_hvc", "_hvc_in", "ok", "run", "done", "on_host", "refusal", "after", "output_of"}
"""The functions through which tests and tools run `hvc`."""
UNKNOWN = "?"
"""Stands for an argument that is not a constant."""

_LINE = re.compile(r"""(`|\$ )?(?<![\w./-])hvc((?: [^\s`"|&;#()<>]+)+)""")
_WORD = re.compile(r"[a-z][a-z-]*")
_OPTION = re.compile(r"--?[a-zA-Z][\w-]*")
_FORMER_GROUPS = ("register", "restore", "storage", "test")
_FIRST_WORDS = {path.partition(" ")[0] for path in (*commands(), *GUESSES, *_FORMER_GROUPS)} - {""}


def problem(words: Sequence[str]) -> str:
    """Return what does not exist in the arguments of `hvc`, or "". They may be incomplete, or have placeholders."""
    path, rest = "", list(words[1:] if words[0] == "help" else words)
    if rest and (rest[0] == "pwsh" or "-" in rest[0]):  # the rest is for PowerShell
        return ""
    while rest and isinstance(commands()[path], click.Group):
        if not _WORD.fullmatch(rest[0]):
            return ""
        path = f"{path} {rest.pop(0)}".lstrip()
        if path not in commands():
            return f"no command `{path}`"
    known = {*options_of(commands()[path]), "-h", "--help"}
    for word in rest[: rest.index("--") if "--" in rest else None]:
        if (option := _OPTION.match(word)) and option[0] not in known:
            return f"`{path}` has no option {option[0]}"
    return ""


def in_text(text: str) -> Iterator[tuple[int, list[str]]]:
    """Yield the line number and the arguments of each command. In prose, `hvc` may also be followed by other words."""
    for found in _LINE.finditer(text):
        words = [word.rstrip(".,:'") for word in found[2].split()]
        is_being_completed = text.endswith('"COMP_WORDS": "', 0, found.start())
        if (found[1] or words[0] in _FIRST_WORDS) and not is_being_completed:
            yield text.count("\n", 0, found.start()) + 1, words


def in_calls(module: ast.Module) -> Iterator[tuple[int, list[str]]]:
    """Yield the line number and the arguments of each call such as `lab.ok("get", "vm")`."""
    for call in ast.walk(module):
        if not isinstance(call, ast.Call):
            continue
        function = getattr(call.func, "attr", getattr(call.func, "id", ""))
        if function not in RUNNERS or ast.unparse(call.func) == "subprocess.run":
            continue
        words = _words(call.args[1:] if function == "_hvc_in" else call.args)
        while words and (words[0] in (UNKNOWN, "hvc") or words[0].isupper()):  # a lab may come first
            words.pop(0)
        if words and words[0] in _FIRST_WORDS:
            yield call.lineno, words


def _words(arguments: Sequence[ast.expr]) -> list[str]:
    words = []
    for argument in arguments:
        match argument:
            case ast.List(items) | ast.Tuple(items):
                words += _words(items)
            case ast.Constant(str(text)) | ast.JoinedStr([ast.Constant(str(text)), *_]):
                words.append(text)
            case _:
                words.append(UNKNOWN)
    return words


def files() -> Iterator[Path]:
    yield from tree.text_files()
    for pattern in ("examples/**/*", "compose/**/*", "findings/*", "orchestrator/launch/templates/*"):
        yield from (path for path in tree.ROOT.glob(pattern) if path.suffix in (".toml", ".yaml", ".md", ".sh", ".j2"))


def test_commands_and_options_exist() -> None:
    checked, wrong = 0, []
    for path in files():
        name, text = tree.relative(path), path.read_text(encoding="utf-8")
        if name in WITH_WRONG_COMMANDS or "hvc" not in text.lower():
            continue
        found = [*in_text(text)]
        if name.startswith(("tests/", "tools/")) and path.suffix == ".py":
            found += in_calls(tree.parsed(path))
        checked += len(found)
        wrong += [f"{name}:{line}: {problem(words)}" for line, words in found if problem(words)]
    assert not wrong, "\n".join(wrong)
    assert checked > 2000


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("'see `hvc get luns`'", "no command `get luns`"),
        ("'$ hvc frob D1'", "no command `frob`"),
        ("'then hvc restore settings FILE'", "no command `restore`"),
        ("'`hvc why {vm} --token 2`'", "`why` has no option --token"),
        ("lab.ok('HOSTS', 'storage', 'move', vm)", "no command `storage`"),
        ("hvc(['move', vm, f'--node={node}'])", "`move` has no option --node"),
        ("'`hvc exec DB -- ls -l`'", ""),
    ],
)
def test_wrong_commands_are_found(source: str, expected: str) -> None:
    found = [*in_text(source), *in_calls(ast.parse(source))]
    assert [problem(words) for _, words in found] == [expected]
