"""Decides whether an HTTP request was made by a page of another site.

A browser lets any page send a POST or open a WebSocket to a loopback port. It names that page in the `Origin` header
(RFC 6454). Other clients, such as curl, send no such header.
"""

import ipaddress
from collections.abc import Collection
from typing import Final
from urllib.parse import urlsplit

REFUSAL: Final = "requests from pages of another origin are refused"


def is_foreign(origin: str | None, host: str | None, names: Collection[str] | None = ("localhost",)) -> bool:
    """Return True unless a request has no `Origin` header or comes from a page of the server itself.

    `origin` and `host` are the request's headers. Both can match after DNS rebinding, so the host must also be an IP
    address or one of `names`. Pass None if the caller has checked the host name already.
    """
    if origin is None:
        return False
    if host is None or origin.lower() not in (f"http://{host.lower()}", f"https://{host.lower()}"):
        return True
    try:
        name = urlsplit(origin).hostname or ""
        if names is not None and name not in names:
            ipaddress.ip_address(name)
    except ValueError:
        return True
    return False
