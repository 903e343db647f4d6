"""The requests and replies of a file share or cloud witness.

The witness file is versioned, and a write succeeds only if the version has not changed since it was read, so the file
can serve as a lock. Blob services do this with conditional requests (RFC 9110, If-Match and If-None-Match).
"""

from enum import Enum
from typing import Final, TypeAlias

from model.values import Value

MAX_FILE_BYTES: Final = 64 * 1024
"""The size limit of a witness file. A record needs about 200 bytes."""
NO_FILE: Final = ""
"""The version of a file that does not exist."""


class ReadFile(Value):
    """Read the file. A missing file is returned as empty, with version NO_FILE."""


class WriteFile(Value):
    """Replace the file if its version is `expected` (NO_FILE to create it). Otherwise the outcome is CHANGED."""

    data: bytes
    expected: str


ShareRequest: TypeAlias = ReadFile | WriteFile


class ShareOutcome(Enum):
    """The outcome of a request."""

    DONE = "the request succeeded"
    CHANGED = "the file has a different version; nothing was written"
    BARRED = "the account name or key was rejected"
    UNKNOWN = "no reply: the request may have been executed, or may still be"


class ShareReply(Value):
    """A reply with the file's current version. The file's contents are included, except after a successful write."""

    outcome: ShareOutcome
    data: bytes = b""
    version: str = NO_FILE


NO_REPLY: Final = ShareReply(ShareOutcome.UNKNOWN)
ACCESS_DENIED: Final = ShareReply(ShareOutcome.BARRED)


class StoredFile(Value):
    """The witness file as the server stores it."""

    data: bytes = b""
    version: int = 0

    @property
    def tag(self) -> str:
        """The version as clients see it, or NO_FILE."""
        return str(self.version) if self.version else NO_FILE


def execute_request(file: StoredFile, request: ShareRequest) -> tuple[StoredFile, ShareReply]:
    """Execute a request and return the resulting file and the reply. An oversized write is rejected as CHANGED."""
    match request:
        case ReadFile():
            return file, ShareReply(ShareOutcome.DONE, file.data, file.tag)
        case WriteFile(data, expected):
            if expected != file.tag or len(data) > MAX_FILE_BYTES:
                return file, ShareReply(ShareOutcome.CHANGED, file.data, file.tag)
            written = StoredFile(data, file.version + 1)
            return written, ShareReply(ShareOutcome.DONE, b"", written.tag)
