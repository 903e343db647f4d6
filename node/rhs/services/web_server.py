"""The Web Server resource type: static files from the group's disk.

    GET, HEAD /path   return the file, or a folder's index.html
    PUT /path         store a file, creating parent folders; 201 or 204 once it is on the LUN
    DELETE /path      delete a file or folder

The content type is derived from the file name.
"""

from __future__ import annotations

import mimetypes
from collections.abc import Iterable
from email.utils import formatdate
from typing import Final

from .file_tree import SCHEMA, FileTree
from .service import App, Environ, HttpError, HttpService, StartResponse, body, send
from .sqlite_on_lun import SqliteStore

INDEX: Final = "index.html"
MAX_PATH: Final = 1_024
TEXT: Final = "text/plain; charset=utf-8"


class WebServer(HttpService):
    """A static web server."""

    SCHEMA = SCHEMA

    def app(self, store: SqliteStore) -> App:
        tree = FileTree(store)

        def handle(environ: Environ, start: StartResponse) -> Iterable[bytes]:
            path = _path(environ)
            match environ["REQUEST_METHOD"]:
                case "GET" | "HEAD":
                    return _get(tree, path, environ, start)
                case "PUT":
                    return _put(tree, path, body(environ), start)
                case "DELETE" if path != "/" and tree.find(path) is not None:
                    tree.delete(path)
                    return send(start, b"", TEXT, "204 No Content")
                case "DELETE":
                    raise HttpError("404 Not Found", f"{path} does not exist")
                case _:
                    raise HttpError("405 Method Not Allowed", "use GET, HEAD, PUT or DELETE")

        return handle


def _path(environ: Environ) -> str:
    """Return the normalized request path. Raises HttpError if it is too long or has a . or .. segment."""
    raw = environ["PATH_INFO"].encode("latin-1").decode("utf-8", "replace")
    parts = [part for part in raw.split("/") if part]
    if len(raw) > MAX_PATH or any(part in (".", "..") for part in parts):
        raise HttpError("400 Bad Request", "the path is too long or contains . or ..")
    return "/" + "/".join(parts)


def _get(tree: FileTree, path: str, environ: Environ, start: StartResponse) -> Iterable[bytes]:
    found = tree.find(path)
    if found is not None and found.is_folder:
        found = tree.find(f"{path.rstrip('/')}/{INDEX}")
    if found is None:
        raise HttpError("404 Not Found", f"{path} does not exist")
    tag = f'"{found.created:.6f}-{found.version}"'
    headers = [("ETag", tag), ("Last-Modified", formatdate(found.modified, usegmt=True))]
    if environ.get("HTTP_IF_NONE_MATCH") == tag:
        start("304 Not Modified", headers)
        return []
    kind = mimetypes.guess_type(found.path)[0] or "application/octet-stream"
    if environ["REQUEST_METHOD"] == "HEAD":
        start("200 OK", [("Content-Type", kind), ("Content-Length", str(found.size)), *headers])
        return []
    return send(start, tree.read(found.path), kind, headers=headers)


def _put(tree: FileTree, path: str, content: bytes, start: StartResponse) -> Iterable[bytes]:
    new = tree.find(path) is None
    parents = path.split("/")[1:-1]
    for depth in range(1, len(parents) + 1):
        tree.make_folder("/" + "/".join(parents[:depth]))  # no effect if it exists
    if path == "/" or not tree.write(path, content):
        raise HttpError("409 Conflict", f"{path} is a folder, or one of its parents is a file")
    return send(start, b"", TEXT, "201 Created" if new else "204 No Content")
