"""The Azure Blob Storage account of a cloud witness, and its connection string. Keys never appear in errors or logs."""

import base64
import binascii
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit


class BadAccount(Exception):
    """The connection string is unusable. The message never includes the key."""


@dataclass(frozen=True, slots=True)
class BlobAccount:
    """A storage account. `endpoint` is the URL of its blob service, without a trailing slash."""

    name: str
    key: bytes = field(repr=False)
    endpoint: str


def parse(text: str) -> BlobAccount:
    """Parse a connection string as shown in the Azure portal. Raises BadAccount."""
    values: dict[str, str] = {}
    for part in filter(None, (piece.strip() for piece in text.strip().split(";"))):
        name, _, value = part.partition("=")
        values[name.strip().lower()] = value.strip()
    name = values.get("accountname", "")
    if not name:
        raise BadAccount("the connection string has no AccountName")
    if not values.get("accountkey"):
        raise BadAccount("the connection string has no AccountKey")
    try:
        key = base64.b64decode(values["accountkey"], validate=True)
    except binascii.Error, ValueError:
        raise BadAccount("AccountKey is not base64") from None
    suffix = values.get("endpointsuffix", "core.windows.net")
    protocol = values.get("defaultendpointsprotocol", "https")
    endpoint = values.get("blobendpoint", f"{protocol}://{name}.blob.{suffix}").rstrip("/")
    where = urlsplit(endpoint)
    if where.scheme not in ("http", "https") or not where.hostname or where.query or where.fragment:
        raise BadAccount(f"BlobEndpoint {endpoint!r} is not an http or https address")
    return BlobAccount(name, key, endpoint)


def load(path: Path) -> BlobAccount:
    """Read a connection string from a file. Raises BadAccount if it is invalid or the file is unreadable."""
    try:
        return parse(path.read_text(encoding="utf-8-sig"))
    except (OSError, UnicodeDecodeError) as error:
        raise BadAccount(f"{path} cannot be read: {getattr(error, 'strerror', None) or 'it is not text'}") from None
