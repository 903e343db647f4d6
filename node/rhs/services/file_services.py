from __future__ import annotations

import io
import mimetypes
import time
from collections.abc import Iterable
from dataclasses import dataclass
from email.utils import formatdate
from typing import Any, Final, cast

import apsw
from wsgidav.dav_error import (
    HTTP_BAD_REQUEST,
    HTTP_CONFLICT,
    HTTP_FORBIDDEN,
    HTTP_INSUFFICIENT_STORAGE,
    DAVError,
)
from wsgidav.dav_provider import DAVCollection, DAVNonCollection, DAVProvider
from wsgidav.wsgidav_app import WsgiDAVApp

from .service import App, Environ, Problem, Service, Start, body, send
from .sqlite_on_lun import Store

SCHEMA: Final = """
create table if not exists entry (
  path text primary key, parent text not null, content blob, created real not null, modified real not null,
  version integer not null
) without rowid;
create index if not exists child on entry (parent);
insert into entry values ('/', '', null, 0, 0, 0) on conflict do nothing;
"""


@dataclass(frozen=True, slots=True)
class Entry:
    """A file or folder. `version` increases with every change to a file. Times are Unix timestamps."""

    path: str
    is_folder: bool
    size: int
    created: float
    modified: float
    version: int


class FileTree:
    """A file tree. Each change is stored on the LUN before its method returns."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def find(self, path: str) -> Entry | None:
        """Return the entry at `path`, or None."""
        rows = self._store.ask(
            "select path, content is null, coalesce(length(content), 0), created, modified, version from entry"
            " where path = ?",
            (path,),
        )
        return Entry(rows[0][0], bool(rows[0][1]), *rows[0][2:]) if rows else None

    def names(self, folder: str) -> list[str]:
        """Return the names in a folder, sorted."""
        rows = self._store.ask("select path from entry where parent = ? order by path", (folder,))
        return [path.rpartition("/")[2] for (path,) in rows]

    def read(self, path: str) -> bytes:
        """Return a file's content; empty if `path` is not a file."""
        rows = self._store.ask("select content from entry where path = ?", (path,))
        return bytes(rows[0][0] or b"") if rows else b""

    def write(self, path: str, content: bytes) -> bool:
        """Create or replace a file. Return False if the parent folder is missing or `path` is a folder."""
        with self._store.together():
            return self._fits(path, folder=False) and self._put(path, content)

    def make_folder(self, path: str) -> bool:
        """Create a folder. Return False if `path` exists or the parent folder is missing."""
        with self._store.together():
            return self._fits(path, folder=True) and self._put(path, None)

    def delete(self, path: str) -> None:
        """Delete a file, or a folder and its contents. The root folder itself is kept."""
        below = path.rstrip("/") + "/"
        self._store.ask(
            "delete from entry where path <> '/' and (path = ? or substr(path, 1, ?) = ?)", (path, len(below), below)
        )

    def move(self, path: str, to: str) -> None:
        """Move a file, or a folder and its contents, replacing the destination."""
        below = path + "/"
        with self._store.together():
            self.delete(to)
            self._store.ask(
                "update entry set path = ? || substr(path, ?), parent = case path when ? then ?"
                " else ? || substr(parent, ?) end where path = ? or substr(path, 1, ?) = ?",
                (to, len(path) + 1, path, parent_of(to), to, len(path) + 1, path, len(below), below),
            )

    def _fits(self, path: str, *, folder: bool) -> bool:
        above, there = self.find(parent_of(path)), self.find(path)
        return above is not None and above.is_folder and (there is None or not (folder or there.is_folder))

    def _put(self, path: str, content: bytes | None) -> bool:
        now = time.time()
        self._store.ask(
            "insert into entry values (?, ?, ?, ?, ?, 1) on conflict (path) do update set"
            " content = excluded.content, modified = excluded.modified, version = version + 1",
            (path, parent_of(path), content, now, now),
        )
        return True


def parent_of(path: str) -> str:
    """Return the parent folder, or "" for the root."""
    return "" if path == "/" else path.rpartition("/")[0] or "/"


class FileServer(Service):
    """A share without authentication."""

    SCHEMA = SCHEMA

    def app(self, store: Store) -> App:
        """Return a WebDAV class 2 application."""
        settings = {
            "provider_mapping": {"/": _Share(FileTree(store))},
            "http_authenticator": {"domain_controller": None},
            "simple_dc": {"user_mapping": {"*": True}},
            "property_manager": True,
            "lock_storage": True,
            "verbose": 1,
            "logging": {"enable": False},
        }
        return cast("App", WsgiDAVApp(settings))


def _clean(path: str) -> str:
    """Normalize a path from wsgidav, which may have trailing or repeated slashes."""
    return "/" + "/".join(part for part in path.split("/") if part)


class _Share(DAVProvider):
    def __init__(self, tree: FileTree) -> None:
        super().__init__()
        self._tree = tree

    def get_resource_inst(self, path: str, environ: Environ) -> Any:
        """Return the resource at `path`, or None."""
        entry = self._tree.find(_clean(path))
        return None if entry is None else _of(self._tree, entry, environ)


def _of(tree: FileTree, entry: Entry, environ: Environ) -> _Folder | _File:
    return (_Folder if entry.is_folder else _File)(tree, entry, environ)


class _Moving:
    """Behavior shared by files and folders: recursive moves and timestamps."""

    tree: FileTree
    entry: Entry

    def support_recursive_move(self, _dest_path: str) -> bool:
        return True

    def move_recursive(self, dest_path: str) -> None:
        self.tree.move(self.entry.path, _clean(dest_path))

    def get_creation_date(self) -> float:
        return self.entry.created

    def get_last_modified(self) -> float:
        return self.entry.modified


class _Folder(_Moving, DAVCollection):
    def __init__(self, tree: FileTree, entry: Entry, environ: Environ) -> None:
        DAVCollection.__init__(self, entry.path, environ)
        self.tree, self.entry = tree, entry

    def _child(self, name: str) -> str:
        return f"{self.entry.path.rstrip('/')}/{name}"

    def get_member_names(self) -> list[str]:
        return self.tree.names(self.entry.path)

    def get_member(self, name: str) -> Any:
        entry = self.tree.find(self._child(name))
        return None if entry is None else _of(self.tree, entry, self.environ)

    def create_empty_resource(self, name: str) -> Any:
        if not self.tree.write(self._child(name), b""):
            raise DAVError(HTTP_CONFLICT)
        return self.get_member(name)

    def create_collection(self, name: str) -> None:
        if not self.tree.make_folder(self._child(name)):
            raise DAVError(HTTP_CONFLICT)

    def support_recursive_delete(self) -> bool:
        return True

    def delete(self) -> None:
        if self.entry.path == "/":
            raise DAVError(HTTP_FORBIDDEN)
        self.tree.delete(self.entry.path)

    def copy_move_single(self, dest_path: str, *, is_move: bool) -> None:
        assert not is_move, "folders use move_recursive"
        self.tree.make_folder(_clean(dest_path))


class _File(_Moving, DAVNonCollection):
    def __init__(self, tree: FileTree, entry: Entry, environ: Environ) -> None:
        DAVNonCollection.__init__(self, entry.path, environ)
        self.tree, self.entry = tree, entry

    def get_content_length(self) -> int:
        return self.entry.size

    def get_content_type(self) -> str:
        return mimetypes.guess_type(self.entry.path)[0] or "application/octet-stream"

    def get_content(self) -> io.BytesIO:
        return io.BytesIO(self.tree.read(self.entry.path))

    def get_etag(self) -> str:
        return f"{self.entry.created:.6f}-{self.entry.version}"

    def support_etag(self) -> bool:
        return True

    def support_ranges(self) -> bool:
        return True

    def begin_write(self, *, content_type: str | None = None) -> _Written:
        return _Written(self.tree, self.entry.path, self.environ.get("CONTENT_LENGTH") or "")

    def delete(self) -> None:
        self.tree.delete(self.entry.path)

    def copy_move_single(self, dest_path: str, *, is_move: bool) -> None:
        assert not is_move, "files use move_recursive"
        if not self.tree.write(_clean(dest_path), self.tree.read(self.entry.path)):
            raise DAVError(HTTP_CONFLICT)


class _Written:
    """An atomic upload, stored on the LUN before the client gets a response."""

    def __init__(self, tree: FileTree, path: str, size: str) -> None:
        """Start an upload. `size` is the Content-Length, or "" for chunked encoding."""
        self._tree, self._path, self._size = tree, path, size

    def writelines(self, parts: Iterable[bytes]) -> None:
        """Store the whole body. Check its length, because a broken connection can look like EOF."""
        content = b"".join(parts)
        if self._size and len(content) != int(self._size):
            raise DAVError(HTTP_BAD_REQUEST, "the body is shorter than Content-Length")
        try:
            if not self._tree.write(self._path, content):
                raise DAVError(HTTP_CONFLICT)
        except apsw.FullError:
            raise DAVError(HTTP_INSUFFICIENT_STORAGE, "the disk is full") from None

    def close(self) -> None:
        """Do nothing; `writelines` has already stored the file."""


INDEX: Final = "index.html"
MAX_PATH: Final = 1_024
TEXT: Final = "text/plain; charset=utf-8"


class WebServer(Service):
    """A static web server."""

    SCHEMA = SCHEMA

    def app(self, store: Store) -> App:
        tree = FileTree(store)

        def answer(environ: Environ, start: Start) -> Iterable[bytes]:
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
                    raise Problem("404 Not Found", f"{path} does not exist")
                case _:
                    raise Problem("405 Method Not Allowed", "use GET, HEAD, PUT or DELETE")

        return answer


def _path(environ: Environ) -> str:
    """Return the normalized request path. Raises HttpError if it is too long or has a . or .. segment."""
    raw = environ["PATH_INFO"].encode("latin-1").decode("utf-8", "replace")
    parts = [part for part in raw.split("/") if part]
    if len(raw) > MAX_PATH or any(part in (".", "..") for part in parts):
        raise Problem("400 Bad Request", "the path is too long or contains . or ..")
    return "/" + "/".join(parts)


def _get(tree: FileTree, path: str, environ: Environ, start: Start) -> Iterable[bytes]:
    found = tree.find(path)
    if found is not None and found.is_folder:
        found = tree.find(f"{path.rstrip('/')}/{INDEX}")
    if found is None:
        raise Problem("404 Not Found", f"{path} does not exist")
    tag = f'"{found.created:.6f}-{found.version}"'
    more = [("ETag", tag), ("Last-Modified", formatdate(found.modified, usegmt=True))]
    if environ.get("HTTP_IF_NONE_MATCH") == tag:
        start("304 Not Modified", more)
        return []
    kind = mimetypes.guess_type(found.path)[0] or "application/octet-stream"
    if environ["REQUEST_METHOD"] == "HEAD":
        start("200 OK", [("Content-Type", kind), ("Content-Length", str(found.size)), *more])
        return []
    return send(start, tree.read(found.path), kind, more=more)


def _put(tree: FileTree, path: str, content: bytes, start: Start) -> Iterable[bytes]:
    new = tree.find(path) is None
    above = path.split("/")[1:-1]
    for depth in range(1, len(above) + 1):
        tree.make_folder("/" + "/".join(above[:depth]))  # no effect if it exists
    if path == "/" or not tree.write(path, content):
        raise Problem("409 Conflict", f"{path} is a folder, or one of its parents is a file")
    return send(start, b"", TEXT, "201 Created" if new else "204 No Content")
