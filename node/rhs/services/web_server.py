"""The Web Server resource type: static files from the group's disk.

    GET, HEAD /path   return the file, or a folder's index.html
    PUT /path         store a file, creating parent folders; 201 or 204 once it is on the LUN
    DELETE /path      delete a file or folder

The content type is derived from the file name. Changes follow the rules of the File Server, such as for If-Match.
"""

import mimetypes
from collections.abc import Iterable
from email.utils import formatdate
from typing import Final

from .file_server import transactional, webdav
from .file_tree import SCHEMA, FileTree
from .service import App, Environ, HttpError, HttpService, StartResponse, send
from .sqlite_on_lun import SqliteStore

INDEX: Final = "index.html"
MAX_PATH: Final = 1_024


class WebServer(HttpService):
    """A static web server."""

    SCHEMA = SCHEMA

    def app(self, store: SqliteStore) -> App:
        tree = FileTree(store)
        change = webdav(tree)

        def handle(environ: Environ, start: StartResponse) -> Iterable[bytes]:
            path = _path(environ)
            method = environ["REQUEST_METHOD"]
            if method in ("GET", "HEAD"):
                return _get(tree, path, environ, start)
            if method not in ("PUT", "DELETE"):
                raise HttpError("405 Method Not Allowed", "use GET, HEAD, PUT or DELETE")
            if method == "PUT":
                _make_parents(tree, path)
            environ["PATH_INFO"] = path.encode().decode("latin-1")
            return change(environ, start)

        return transactional(handle, tree)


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


def _make_parents(tree: FileTree, path: str) -> None:
    parents = path.split("/")[1:-1]
    for depth in range(1, len(parents) + 1):
        tree.make_folder("/" + "/".join(parents[:depth]))  # no effect if it exists
