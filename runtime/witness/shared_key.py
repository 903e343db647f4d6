"""Signs and verifies requests to Azure Blob Storage.

Source: Azure Storage REST API, "Authorize with Shared Key", version 2015-02-21 and later.
"""

import base64
import hashlib
import hmac
from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import format_datetime, parsedate_to_datetime
from typing import Final
from urllib.parse import parse_qsl, urlsplit

from model.lab.blob_account import BlobAccount
from runtime.security.credentials import Credentials

VERSION: Final = "2021-08-06"
"""The REST API version. It is old enough for all current services and emulators."""
SCHEME: Final = "SharedKey"
CLOCK_SKEW_S: Final = 900
"""A request is rejected if its date differs from the server's clock by more than this."""
_SIGNED: Final = (
    *("content-encoding", "content-language", "content-length", "content-md5", "content-type", "date"),
    *("if-modified-since", "if-match", "if-none-match", "if-unmodified-since", "range"),
)


def signed(account: BlobAccount, method: str, url: str, headers: Mapping[str, str], now: datetime) -> dict[str, str]:
    """Return `headers` with the date, API version and authorization added."""
    full = dict(headers) | {"x-ms-date": format_datetime(now.astimezone(UTC), usegmt=True), "x-ms-version": VERSION}
    return full | {"Authorization": f"{SCHEME} {account.name}:{_signature(account, method, url, full)}"}


def _signature(account: BlobAccount, method: str, url: str, headers: Mapping[str, str]) -> str:
    """Return the HMAC-SHA256 signature of the method, headers and resource, in base64."""
    lower = {name.lower(): value.strip() for name, value in headers.items()}
    values = [lower.get(name, "") for name in _SIGNED]
    values[2] = "" if values[2] == "0" else values[2]
    values[5] = "" if "x-ms-date" in lower else values[5]
    own = "".join(f"{name}:{lower[name]}\n" for name in sorted(lower) if name.startswith("x-ms-"))
    where = urlsplit(url)
    query = "".join(f"\n{k.lower()}:{v}" for k, v in sorted(parse_qsl(where.query, keep_blank_values=True)))
    text = "\n".join((method, *values)) + f"\n{own}/{account.name}{where.path}{query}"
    return base64.b64encode(hmac.digest(account.key, text.encode(), hashlib.sha256)).decode()


def admits(account: BlobAccount, method: str, url: str, headers: Mapping[str, str], now: datetime) -> bool:
    """Return True if a request is signed with the account's key and its date is recent."""
    lower = {name.lower(): value for name, value in headers.items()}
    scheme, _, credentials = lower.get("authorization", "").partition(" ")
    name, _, signature = credentials.partition(":")
    try:
        age = abs((now - parsedate_to_datetime(lower.get("x-ms-date", ""))).total_seconds())
    except ValueError, TypeError:
        return False
    expected = _signature(account, method, url, headers).encode()
    known = scheme == SCHEME and name == account.name and age <= CLOCK_SKEW_S
    return hmac.compare_digest(expected, signature.encode(errors="replace")) and known


def of_node(credentials: Credentials, principal: str, endpoint: str = "") -> BlobAccount | None:
    """Return the account with which a node signs requests to the lab's own cloud witness, or None if it has none."""
    key = credentials.key(f"witness {principal}")
    return BlobAccount(principal, key.encode(), endpoint) if key and credentials.member(principal) else None
