"""The Database resource type: SQLite over HTTP.

    POST /   {"sql": "insert into t values (?)", "values": [1]}
             {"rows": [...], "changes": N} once stored on the LUN; 400 if SQLite rejects the statement

Each request is one transaction. Transaction control, ATTACH, DETACH and PRAGMA are refused.
"""

import json
from collections.abc import Iterable
from typing import Any, Final

import apsw

from .service import App, Environ, HttpError, HttpService, StartResponse, body, reply
from .sqlite_on_lun import DISK_ERRORS, STATEMENT_TIMEOUT_S, SqliteStore

_FORBIDDEN: Final = frozenset({
    apsw.SQLITE_TRANSACTION, apsw.SQLITE_SAVEPOINT, apsw.SQLITE_ATTACH, apsw.SQLITE_DETACH, apsw.SQLITE_PRAGMA,
})  # fmt: skip


class DatabaseService(HttpService):
    """A relational database without authentication."""

    SCHEMA = ""

    def app(self, store: SqliteStore) -> App:

        def handle(environ: Environ, start: StartResponse) -> Iterable[bytes]:
            if environ["REQUEST_METHOD"] != "POST":
                raise HttpError("405 Method Not Allowed", 'POST a statement: {"sql": "...", "values": [...]}')
            sql, values = _statement(body(environ))
            try:
                rows, changes = store.execute_untrusted(sql, values, _allowed)
            except apsw.InterruptError:
                raise HttpError(
                    "400 Bad Request", f"the statement exceeded the time limit of {STATEMENT_TIMEOUT_S:g} s"
                ) from None
            except (apsw.FullError, *DISK_ERRORS):
                raise
            except (apsw.Error, ValueError, OverflowError) as error:
                raise HttpError("400 Bad Request", str(error)) from None
            return reply(start, {"rows": [[_json_value(value) for value in row] for row in rows], "changes": changes})

        return handle


def _statement(data: bytes) -> tuple[str, list[Any]]:
    try:
        request = json.loads(data)
        sql, values = request["sql"], request.get("values", [])
    except ValueError, KeyError, TypeError, AttributeError:
        raise HttpError("400 Bad Request", 'the body must be {"sql": "...", "values": [...]}') from None
    if not isinstance(sql, str) or not isinstance(values, list):
        raise HttpError("400 Bad Request", "sql must be a string and values must be a list")
    if not all(value is None or isinstance(value, str | int | float) for value in values):
        raise HttpError("400 Bad Request", "each value must be a string, a number or null")
    return sql, values


def _allowed(operation: int, *_names: str | None) -> int:
    return apsw.SQLITE_DENY if operation in _FORBIDDEN else apsw.SQLITE_OK


def _json_value(value: object) -> object:
    return value.hex() if isinstance(value, bytes) else value
