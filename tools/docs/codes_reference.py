"""Renders the reference of the codes of results, errors and facts."""

import ast
import inspect
from enum import StrEnum
from itertools import pairwise

from model.history.fact_codes import FactCode
from model.reply_codes import CODES, ReplyNote

_PAGE = """\
# Codes

Messages are for people, and may be reworded in any version. A program should read these codes instead.

## Results and errors

Every error has a `code`, which gives its kind. It is in the API's error document and in `LabError.code` of the Python
client. A scenario's `reply` names the codes of the cluster's replies. If `hvc` fails with `--json` for another reason
than a malformed command line, the last line on its standard error is a JSON object with `code`, `notes`, `detail` and
`remedy`.

| Code | Meaning |
|---|---|
{codes}

Errors and the results of actions also have a list of `notes`, which tell some cases from others of the same kind.

| Note | Meaning |
|---|---|
{notes}

## Facts

A fact's `kind` says what happened. Where one kind has several causes that a program must tell apart, the fact also has
a `code`. The cluster log shows it among the attributes, as in `code=reset`.

| Code | Kinds and meaning |
|---|---|
{facts}

`GROUP_ASSIGNED` also has the attributes `placement`, which is the rule that chose the owner, and `lost`, which is the
previous owner if that node has left the membership.
"""


def _rows(kind: type[StrEnum]) -> str:
    """Return a row for each member that has a docstring. Python does not keep those, so read the source."""
    (definition,) = ast.parse(inspect.getsource(kind)).body
    assert isinstance(definition, ast.ClassDef)
    rows = []
    for pair in pairwise(definition.body):
        match pair:
            case ast.Assign(value=ast.Constant(str(value))), ast.Expr(ast.Constant(str(meaning))):
                rows.append(f"| `{value}` | {meaning} |")
            case _:
                pass
    return "\n".join(rows)


def render() -> str:
    """Return the page."""
    codes = "\n".join(f"| `{code}` | {meaning} |" for code, meaning in CODES.items())
    return _PAGE.format(codes=codes, notes=_rows(ReplyNote), facts=_rows(FactCode))
