"""The one check of files that may come from other people: labs, scenarios, Compose's files and exported VMs.

The reader of each kind of file lists what it would do outside its lab. `require` refuses the file unless that list is
empty or the user has consented. Consent is stored outside the file's folder, and holds for one path. For a lab
or a scenario, it covers the listed accesses, whatever else is edited. For any other file, it covers one content.
"""

import contextlib
import hashlib
import json
import os
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from orchestrator.driver.state_home import state_home

MAX_RECORDS: Final = 1000
"""The number of files whose consent is kept. Beyond it, the oldest consent is forgotten."""
MAX_HASHED_BYTES: Final = 16 << 20
"""A larger file, such as a disk image, is recognized by its size and its times."""
_SINCE_FILE: Final = "since"


@dataclass(frozen=True, slots=True)
class HostAccess:
    """One command, path or address. `source` is the part of the file that asks for it.

    Attributes:
        is_program: `target` is a script or an image, and a change of that file also ends the consent.
        context: What else decides the effect, such as a command's folder. Unlike `source`, it is part of the consent.
        asks_every_time: Nothing shows whether `target` is still the same, so consent is not remembered.
    """

    source: str
    action: str
    target: str
    is_program: bool = False
    context: str = ""
    asks_every_time: bool = False

    def __str__(self) -> str:
        return f"{self.source} {self.action} {json.dumps(self.target, ensure_ascii=False)}"


@dataclass(frozen=True, slots=True)
class TrustRequest:
    """What one version of a file asks for. `file` is its full path.

    If `is_complete` is set, the file does nothing outside its lab but `accesses`, so other edits need no new consent.
    """

    file: str
    fingerprint: str
    accesses: tuple[HostAccess, ...]
    is_complete: bool = False


def request_of(file: Path, accesses: Iterable[HostAccess], *, is_complete: bool = False) -> TrustRequest:
    """Return the request of a file as it is now."""
    # A link does not share the consent of its target, because relative paths mean other files in its folder.
    return TrustRequest(str(file.parent.resolve() / file.name), fingerprint(file), tuple(accesses), is_complete)


def fingerprint(file: Path) -> str:
    """Return a text that changes with a file's content, or "" unless it is a regular file that can be read."""
    try:
        if not file.is_file():
            return ""
        status = file.stat()
        if status.st_size > MAX_HASHED_BYTES:  # an archive can set the modification time, but not the change time
            return f"{status.st_size}-{status.st_mtime_ns}-{status.st_ctime_ns}"
        with file.open("rb") as opened:
            return hashlib.sha256(opened.read(status.st_size)).hexdigest()
    except OSError:
        return ""


def require(*requests: TrustRequest, consent: bool, how: str = "add --trust") -> None:
    """Check files before they are used. With `consent`, allow and remember everything that they ask for.

    Raises:
        Failure: REFUSED, with the list of each file that is not allowed. The remedy says `how` to consent.
    """
    pending = [request for request in requests if not is_allowed(request)]
    if pending and not consent:
        lines = []
        for request in pending:
            has_changed = _remembered(request) and not _is_remembered(request)
            changed = "has changed since you trusted it, and " if has_changed else ""
            lines.append(f"{request.file} {changed}reaches outside its lab; nothing was started")
            lines += map(str, request.accesses)
        raise Failure(Exit.REFUSED, "\n".join(lines), f"if you accept all of this, {how}")
    for request in requests:
        if not _digests(request) <= _remembered(request):  # this also upgrades the record of an earlier version
            remember(request)


def is_allowed(request: TrustRequest) -> bool:
    """Return True if a file asks for nothing, or only for what the user has allowed it."""
    return _is_remembered(request) and not any(access.asks_every_time for access in request.accesses)


def remember(request: TrustRequest) -> None:
    """Store consent. If that fails, or the record is torn, the only effect is that the user is asked again."""
    if not request.accesses or not request.fingerprint:
        return
    with contextlib.suppress(OSError):
        _create_folder()
        _record_of(request).write_text("\n".join(sorted(_digests(request))), encoding="ascii")
        records = [file for file in _folder().iterdir() if file.name != _SINCE_FILE]
        for oldest in sorted(records, key=os.path.getmtime)[:-MAX_RECORDS]:
            oldest.unlink()


def remembered_since_ns() -> int:
    """Return when the folder of the records was created, and create it if it is missing.

    The user withdraws all consent by deleting the folder, so what a lab was allowed before this time no longer holds.
    """
    file = _folder() / _SINCE_FILE
    try:
        _create_folder()
        return int(file.read_bytes()) if file.exists() else 0  # earlier versions wrote none
    except OSError, ValueError:
        return time.time_ns()


def _folder() -> Path:
    return state_home().with_name("hvcluster-trust")


def _create_folder() -> None:
    now_ns = time.time_ns()
    with contextlib.suppress(FileExistsError):
        _folder().mkdir(parents=True, mode=0o700)
        (_folder() / _SINCE_FILE).write_text(str(now_ns), encoding="ascii")


def _is_remembered(request: TrustRequest) -> bool:
    remembered = _remembered(request)
    # Before format 15, the record of a lab or a scenario was for one version too.
    return _digests(request) <= remembered or _digests_of_version(request) <= remembered


def _remembered(request: TrustRequest) -> set[str]:
    try:
        return set(_record_of(request).read_text(encoding="ascii", errors="replace").split())
    except OSError:
        return set()


def _record_of(request: TrustRequest) -> Path:
    return _folder() / digest(request.file)


def _digests(request: TrustRequest) -> set[str]:
    """Return a digest of each access. An unchanged file can ask for more, through a link or a file that it names."""
    if not request.is_complete:
        return _digests_of_version(request)
    return {digest(access.action, access.target, access.context, _program(access)) for access in request.accesses}


def _digests_of_version(request: TrustRequest) -> set[str]:
    """Return digests that hold only while the file itself is unchanged."""
    return {digest(request.fingerprint, str(access), _program(access)) for access in request.accesses}


def _program(access: HostAccess) -> str:
    return fingerprint(Path("/", access.target)) if access.is_program else ""  # local nodes work in the root folder


def digest(*texts: str) -> str:
    return hashlib.sha256(json.dumps(texts).encode()).hexdigest()
