"""The File Server resource type: a WebDAV share, which any common file manager can mount.

wsgidav implements the protocol and `file_tree` stores the files. Locks and dead properties are kept in memory, so
clients must set them again after a failover.
"""

import contextlib
import io
import mimetypes
from collections.abc import Iterable
from typing import Any, Final, cast

from wsgidav.dav_error import (
    HTTP_CONFLICT,
    HTTP_FORBIDDEN,
    DAVError,
)
from wsgidav.dav_provider import DAVCollection, DAVNonCollection, DAVProvider
from wsgidav.wsgidav_app import WsgiDAVApp

from model.cluster.resources import IF_EMPTY_HEADER, MODIFIED_HEADER

from .file_tree import SCHEMA, FileTree, TreeEntry
from .service import App, Environ, HttpError, HttpService, StartResponse, body
from .sqlite_on_lun import SqliteStore

_MAX_TIME_DIGITS: Final = 11


class FileServer(HttpService):
    """A share without authentication."""

    SCHEMA = SCHEMA

    def app(self, store: SqliteStore) -> App:
        """Return a WebDAV class 2 application."""
        tree = FileTree(store)
        return transactional(webdav(tree), tree)


def webdav(tree: FileTree) -> App:
    """Return the WebDAV application for a tree. It must run inside `transactional`."""
    settings = {
        "provider_mapping": {"/": _Share(tree)},
        "http_authenticator": {"domain_controller": None},
        "simple_dc": {"user_mapping": {"*": True}},
        "property_manager": True,
        "lock_storage": True,
        "verbose": 1,
        "logging": {"enable": False},
    }
    app = cast("App", WsgiDAVApp(settings))

    def handle(environ: Environ, start: StartResponse) -> Iterable[bytes]:
        if _fails_condition(tree, environ):
            raise HttpError("412 Precondition Failed", "the item has changed")
        return app(environ, start)

    return handle


class _Refused(Exception):
    """Rolls back the transaction of a request that has failed."""


def transactional(app: App, tree: FileTree) -> App:
    """Wrap `app` so that each request is one transaction, apart from the new files that a COPY adds.

    A request that fails then loses nothing, although wsgidav deletes a destination before it copies to it. And no
    other request comes between the check of a condition, such as If-Match, and the change.
    """

    def handle(environ: Environ, start: StartResponse) -> Iterable[bytes]:
        environ["wsgi.input"] = io.BytesIO(body(environ))  # a slow client must not hold up the others
        status = ""
        headers: list[tuple[str, str]] = []

        def start_after_commit(given_status: str, given_headers: list[tuple[str, str]], *_: object) -> None:
            nonlocal status, headers
            status, headers = given_status, given_headers

        with contextlib.suppress(_Refused), tree.transaction():
            content = list(app(environ, start_after_commit))
            if status.startswith(("4", "5")):
                tree.raise_error()
                raise _Refused
        start(status, headers)
        return content

    return handle


def _header(environ: Environ, name: str) -> str:
    return str(environ.get(f"HTTP_{name.upper().replace('-', '_')}", ""))


def _fails_condition(tree: FileTree, environ: Environ) -> bool:
    """Check the conditions that wsgidav ignores. If-Match fails unless there is a file (RFC 9110, 13.1.1)."""
    entry = tree.find(_clean(environ["PATH_INFO"].encode("latin-1").decode(errors="replace")))
    if entry is None:
        return environ["REQUEST_METHOD"] == "PUT" and bool(_header(environ, "If-Match"))
    if _header(environ, IF_EMPTY_HEADER):
        return not entry.is_folder or bool(tree.names(entry.path))
    return entry.is_folder and _header(environ, "If-Match") not in ("", "*")


def _clean(path: str) -> str:
    """Normalize a path from wsgidav, which may have trailing or repeated slashes."""
    return "/" + "/".join(part for part in path.split("/") if part)


class _Share(DAVProvider):
    def __init__(self, tree: FileTree) -> None:
        super().__init__()
        self._tree = tree

    def get_resource_inst(self, path: str | None, environ: Environ) -> Any:
        """Return the resource at `path`, or None. wsgidav passes None for the parent of the root."""
        entry = None if path is None else self._tree.find(_clean(path))
        return None if entry is None else _resource_for(self._tree, entry, environ)


def _resource_for(tree: FileTree, entry: TreeEntry, environ: Environ) -> _Folder | _File:
    return (_Folder if entry.is_folder else _File)(tree, entry, environ)


class _Movable:
    """Behavior shared by files and folders: recursive moves and timestamps."""

    tree: FileTree
    entry: TreeEntry

    def support_recursive_move(self, _dest_path: str) -> bool:
        return True

    def move_recursive(self, dest_path: str) -> None:
        self.tree.move(self.entry.path, _clean(dest_path))

    def get_creation_date(self) -> float:
        return self.entry.created

    def get_last_modified(self) -> float:
        return self.entry.modified


class _Folder(_Movable, DAVCollection):
    def __init__(self, tree: FileTree, entry: TreeEntry, environ: Environ) -> None:
        DAVCollection.__init__(self, entry.path, environ)
        self.tree, self.entry = tree, entry

    def _child(self, name: str) -> str:
        return f"{self.entry.path.rstrip('/')}/{name}"

    def get_member_names(self) -> list[str]:
        return self.tree.names(self.entry.path)

    def get_member(self, name: str) -> Any:
        entry = self.tree.find(self._child(name))
        return None if entry is None else _resource_for(self.tree, entry, self.environ)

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


class _File(_Movable, DAVNonCollection):
    def __init__(self, tree: FileTree, entry: TreeEntry, environ: Environ) -> None:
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

    def begin_write(self, *, content_type: str | None = None) -> _Upload:
        given = _header(self.environ, MODIFIED_HEADER)
        modified = int(given) if given.isdecimal() and len(given) <= _MAX_TIME_DIGITS else None
        return _Upload(self.tree, self.entry.path, modified)

    def end_write(self, *, with_errors: bool) -> None:
        self.entry = self.tree.find(self.entry.path) or self.entry  # the response to a PUT has the new ETag

    def delete(self) -> None:
        self.tree.delete(self.entry.path)

    def copy_move_single(self, dest_path: str, *, is_move: bool) -> None:
        assert not is_move, "files use move_recursive"
        if not self.tree.write(_clean(dest_path), self.tree.read(self.entry.path)):
            raise DAVError(HTTP_CONFLICT)
        self.tree.commit_additions()  # the folder that is being copied may be larger than the log


class _Upload:
    """Replaces a file with the body of a request."""

    def __init__(self, tree: FileTree, path: str, modified: int | None) -> None:
        self._tree = tree
        self._path = path
        self._modified = modified

    def writelines(self, parts: Iterable[bytes]) -> None:
        """Store the whole body."""
        if not self._tree.write(self._path, b"".join(parts), self._modified):
            raise DAVError(HTTP_CONFLICT)

    def close(self) -> None:
        """Do nothing; `writelines` has already stored the file."""
