"""Detects HTTP requests made by a web page from another site.

A browser lets any page send a POST or open a WebSocket to a loopback port, but it identifies the page in the `Origin`
header (RFC 6454). Other clients, such as curl, do not send this header.
"""

import ipaddress
from collections.abc import Collection
from typing import Final
from urllib.parse import urlsplit

REFUSAL: Final = "requests from pages of another origin are refused"


def is_foreign(origin: str | None, host: str | None, names: Collection[str] | None = ("localhost",)) -> bool:
    """Return True if a request has an `Origin` header that does not refer to this server.

    `origin` and `host` are the request's headers. DNS rebinding can make the two match, so the host must also be an IP
    address or one of `names`. Pass None for `names` if the caller has already checked the host name.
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
