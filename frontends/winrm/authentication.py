"""Authenticates WinRM connections with NTLM, and seals their messages (MS-WSMV 2.2.9.1).

As on Windows, NTLM authenticates a TCP connection, and messages over HTTP must be sealed. Basic authentication is
accepted only over HTTPS.
"""

import base64
import contextlib
import hmac
import os
import re
import socket
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import spnego
from aiohttp import web
from spnego.exceptions import SpnegoError

from runtime.process import durable_files, logs

from . import wsman

SOAP: Final = "application/soap+xml;charset=UTF-8"
_PROTOCOL: Final = "application/HTTP-SPNEGO-session-encrypted"
_SEALED_TYPE: Final = f'multipart/encrypted;protocol="{_PROTOCOL}";boundary="Encrypted Boundary"'
_SEALED_BODY: Final = re.compile(
    rb"Content-Type: application/octet-stream\r\n\x10\0\0\0(?P<signature>.{16})(?P<data>.*)", re.DOTALL
)
_END: Final = b"--Encrypted Boundary--\r\n"


@dataclass(frozen=True, slots=True, repr=False)
class Account:
    """The only account. A client may qualify `user` with any of `domains`, as DOMAIN\\user or user@DOMAIN."""

    user: str
    password: str
    domains: Sequence[str]

    def names(self) -> list[str]:
        """Return every accepted spelling of the user name."""
        qualified = ((f"{domain}\\{self.user}", f"{self.user}@{domain}") for domain in self.domains)
        return [self.user, f".\\{self.user}", *(name for pair in qualified for name in pair)]

    def install(self, file: Path) -> None:
        """Make this the account that pyspnego accepts in this process. pyspnego reads it from `file`."""
        parts = (name.rpartition("\\") for name in self.names())
        durable_files.write_text(file, "".join(f"{domain}:{user}:{self.password}\n" for domain, _, user in parts))
        os.environ.update(NTLM_USER_FILE=str(file), LM_COMPAT_LEVEL="5")  # level 5 accepts only NTLMv2

    def accepts(self, credentials: bytes) -> bool:
        """Return True if the USER:PASSWORD of Basic authentication is correct."""
        user, _, password = credentials.partition(b":")
        known = user.decode(errors="replace").lower() in map(str.lower, self.names())
        return hmac.compare_digest(password, self.password.encode()) and known


class Authenticator:
    """The security context of one connection. Its methods raise the HTTP error that the client should receive."""

    def __init__(self, account: Account, node: str, *, https: bool) -> None:
        self._node = node
        self._account = account
        self._https = https
        self._context: spnego.ContextProxy | None = None

    def authenticate(self, authorization: str) -> dict[str, str]:
        """Process a request's Authorization header, which may be empty, and return the headers for the reply.

        Raises HTTPUnauthorized unless the client is now authenticated.
        """
        if not authorization:
            if self._context is None or not self._context.complete:
                raise self._challenge()
            return {}
        context, self._context = self._context, None
        scheme, _, encoded = authorization.partition(" ")
        try:
            token = base64.b64decode(encoded, validate=True)
            if scheme.lower() == "basic" and self._https and self._account.accepts(token):
                return {}
            if scheme.lower() not in ("negotiate", "ntlm"):
                raise ValueError("wrong credentials, or an unsupported scheme")
            if context is None or context.complete:
                context = _acceptor(token)
            with _host_name(self._node):
                answer = context.step(token)
        except Exception as error:  # noqa: BLE001 - pyspnego does not document its errors for malformed tokens
            logs.get().warning("logon failed", reason=str(error))
            raise self._challenge() from None
        self._context = context
        headers = {"WWW-Authenticate": f"{scheme} {base64.b64encode(answer).decode()}"} if answer else {}
        if not context.complete:
            raise web.HTTPUnauthorized(headers=headers)
        return headers

    def _challenge(self) -> web.HTTPUnauthorized:
        schemes = ("Negotiate", 'Basic realm="WSMAN"') if self._https else ("Negotiate",)
        return self._refusal(*(("WWW-Authenticate", scheme) for scheme in schemes))

    def _refusal(self, *headers: tuple[str, str]) -> web.HTTPUnauthorized:
        """Return the reply to a client that may not send commands. OpenTofu shows its text only if it is SOAP."""
        text = "Access is denied."
        if not self._https:
            text += " Over HTTP, use NTLM with message encryption. For other clients, start the lab with --winrm-https."
        body = wsman.fault(wsman.WsmanFault(wsman.FaultCode.ACCESS_DENIED, text), "", self._node).decode()
        return web.HTTPUnauthorized(headers=headers, text=body, content_type="application/soap+xml")

    def unseal(self, body: bytes, *, sealed: bool) -> bytes:
        """Return the SOAP message in the body of an authenticated request."""
        if not sealed:
            if not self._https:
                raise self._refusal()
            return body
        match = _SEALED_BODY.search(body.removesuffix(_END))
        try:
            if match is not None and self._context is not None:
                return self._context.unwrap_winrm(match["signature"], match["data"])
        except SpnegoError:
            self._context = None  # the key stream is now out of step
        raise web.HTTPBadRequest(text="The message cannot be decrypted.")

    def seal(self, message: bytes, *, sealed: bool) -> tuple[str, bytes]:
        """Return the content type and the body of a reply. `sealed` says whether the request was sealed."""
        if not sealed:
            return SOAP, message
        assert self._context is not None, "the context has just unsealed the request"
        signature, data, padding = self._context.wrap_winrm(message)
        head = (
            f"--Encrypted Boundary\r\n\tContent-Type: {_PROTOCOL}\r\n"
            f"\tOriginalContent: type={SOAP};Length={len(message) + padding}\r\n"
            "--Encrypted Boundary\r\n\tContent-Type: application/octet-stream\r\n"
        )
        return _SEALED_TYPE, head.encode() + struct.pack("<I", len(signature)) + signature + data + _END


@contextlib.contextmanager
def _host_name(name: str) -> Iterator[None]:
    """Make pyspnego name the node in its challenge, from which some clients take the domain of the user.

    pyspnego always asks `socket.gethostname`, and the challenge cannot be edited later because clients sign it.
    """
    real, socket.gethostname = socket.gethostname, lambda: name
    try:
        yield
    finally:
        socket.gethostname = real


def _acceptor(token: bytes) -> spnego.ContextProxy:
    """Return a context for a bare NTLM token or one inside SPNEGO."""
    if token.startswith(b"NTLMSSP\0"):
        return spnego.server(protocol="ntlm", options=spnego.NegotiateOptions.use_ntlm)
    return spnego.server(protocol="negotiate", options=spnego.NegotiateOptions.use_negotiate)
