"""The one check of files that may come from other people: labs, scenarios, Compose's files and exported VMs.

The reader of each kind of file lists what it would do outside its lab. `require` refuses the file unless that list is
empty or the user has consented. Consent is stored outside the file's folder, and holds for one path with one content.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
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


@dataclass(frozen=True, slots=True)
class HostAccess:
    """One command, path or address. `source` is the part of the file that asks for it.

    If `is_program` is set, `target` is a script or an image, and a change of that file also ends the consent.
    """

    source: str
    action: str
    target: str
    is_program: bool = False

    def __str__(self) -> str:
        return f"{self.source} {self.action} {json.dumps(self.target, ensure_ascii=False)}"


@dataclass(frozen=True, slots=True)
class TrustRequest:
    """What one version of a file asks for. `file` is its full path."""

    file: str
    fingerprint: str
    accesses: tuple[HostAccess, ...]


def request_of(file: Path, accesses: Iterable[HostAccess]) -> TrustRequest:
    """Return the request of a file as it is now."""
    # A link does not share the consent of its target, because relative paths mean other files in its folder.
    return TrustRequest(str(file.parent.resolve() / file.name), fingerprint(file), tuple(accesses))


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
    if consent:
        for request in pending:
            remember(request)
    elif pending:
        lines = []
        for request in pending:
            changed = "has changed since you trusted it, and " if _remembered(request) else ""
            lines.append(f"{request.file} {changed}reaches outside its lab; nothing was started")
            lines += map(str, request.accesses)
        raise Failure(Exit.REFUSED, "\n".join(lines), f"if you accept all of this, {how}")


def is_allowed(request: TrustRequest) -> bool:
    """Return True if a file asks for nothing, or only for what the user has allowed this version of it."""
    return not request.accesses or _digests(request) <= _remembered(request)


def remember(request: TrustRequest) -> None:
    """Store consent. If that fails, or the record is torn, the only effect is that the user is asked again."""
    if not request.accesses or not request.fingerprint:
        return
    record = _record_of(request)
    with contextlib.suppress(OSError):
        record.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        record.write_text("\n".join(sorted(_digests(request))), encoding="ascii")
        for oldest in sorted(record.parent.iterdir(), key=os.path.getmtime)[:-MAX_RECORDS]:
            oldest.unlink()


def _remembered(request: TrustRequest) -> set[str]:
    try:
        return set(_record_of(request).read_text(encoding="ascii", errors="replace").split())
    except OSError:
        return set()


def _record_of(request: TrustRequest) -> Path:
    return state_home().with_name("hvcluster-trust") / _digest(request.file)


def _digests(request: TrustRequest) -> set[str]:
    """Return a digest of each access. An unchanged file can ask for more, through a link or a file that it names."""
    digests = set()
    for access in request.accesses:
        program = fingerprint(Path(access.target)) if access.is_program else ""
        digests.add(_digest(request.fingerprint, str(access), program))
    return digests


def _digest(*texts: str) -> str:
    return hashlib.sha256(json.dumps(texts).encode()).hexdigest()
