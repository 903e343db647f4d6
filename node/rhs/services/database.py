"""The Database resource type: SQLite over HTTP.

    POST /   {"sql": "insert into t values (?)", "values": [1]}
             {"rows": [...], "changes": N} once stored on the LUN; 400 if SQLite rejects the statement

Each request is one transaction. Transaction control, ATTACH, DETACH and PRAGMA are refused.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any, Final

import apsw

from .service import App, Environ, Problem, Service, Start, body, reply
from .sqlite_on_lun import BROKEN, PATIENCE_S, Store

_BEYOND: Final = frozenset({
    apsw.SQLITE_TRANSACTION, apsw.SQLITE_SAVEPOINT, apsw.SQLITE_ATTACH, apsw.SQLITE_DETACH, apsw.SQLITE_PRAGMA,
})  # fmt: skip


class Database(Service):
    """A relational database without authentication."""

    SCHEMA = ""

    def app(self, store: Store) -> App:

        def answer(environ: Environ, start: Start) -> Iterable[bytes]:
            if environ["REQUEST_METHOD"] != "POST":
                raise Problem("405 Method Not Allowed", 'POST a statement: {"sql": "...", "values": [...]}')
            sql, values = _statement(body(environ))
            try:
                rows, changes = store.obey(sql, values, _allowed)
            except apsw.InterruptError:
                raise Problem("400 Bad Request", f"the statement exceeded the time limit of {PATIENCE_S:g} s") from None
            except (apsw.FullError, *BROKEN):
                raise
            except (apsw.Error, ValueError, OverflowError) as error:
                raise Problem("400 Bad Request", str(error)) from None
            return reply(start, {"rows": [[_shown(value) for value in row] for row in rows], "changes": changes})

        return answer


def _statement(data: bytes) -> tuple[str, list[Any]]:
    try:
        asked = json.loads(data)
        sql, values = asked["sql"], asked.get("values", [])
    except (ValueError, KeyError, TypeError, AttributeError):
        raise Problem("400 Bad Request", 'the body must be {"sql": "...", "values": [...]}') from None
    if not isinstance(sql, str) or not isinstance(values, list):
        raise Problem("400 Bad Request", "sql must be a string and values must be a list")
    if not all(value is None or isinstance(value, str | int | float) for value in values):
        raise Problem("400 Bad Request", "each value must be a string, a number or null")
    return sql, values


def _allowed(operation: int, *_names: str | None) -> int:
    return apsw.SQLITE_DENY if operation in _BEYOND else apsw.SQLITE_OK


def _shown(value: object) -> object:
    return value.hex() if isinstance(value, bytes) else value
