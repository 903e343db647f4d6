"""Parses WS-Management requests, and builds replies and faults for the remote shell protocol (MS-WSMV 3.1.4)."""

import base64
import re
import uuid
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Final
from xml.etree.ElementTree import Element, ParseError
from xml.sax.saxutils import escape, quoteattr

from defusedxml import DefusedXmlException, ElementTree

SHELL: Final = "http://schemas.microsoft.com/wbem/wsman/1/windows/shell"
CONFIG: Final = "http://schemas.microsoft.com/wbem/wsman/1/config"
NAMESPACES: Final = {
    "s": "http://www.w3.org/2003/05/soap-envelope",
    "a": "http://schemas.xmlsoap.org/ws/2004/08/addressing",
    "x": "http://schemas.xmlsoap.org/ws/2004/09/transfer",
    "w": "http://schemas.dmtf.org/wbem/wsman/1/wsman.xsd",
    "f": "http://schemas.microsoft.com/wbem/wsman/1/wsmanfault",
    "ps": "http://schemas.microsoft.com/powershell",
    "rsp": SHELL,
}
MAX_TIMEOUT_S: Final = 60.0
"""The longest OperationTimeout, and the default. It equals the default of MaxTimeoutms on Windows."""
MAX_ENVELOPE_BYTES: Final = 512_000
"""The largest reply. It equals the default of MaxEnvelopeSizekb on Windows."""
_DURATION: Final = re.compile(r"PT(?:(\d{1,9})H)?(?:(\d{1,9})M)?(?:(\d{1,9}(?:\.\d{1,9})?)S)?")


class FaultCode(Enum):
    """A SOAP subcode and its Windows error number (wsmerror.h)."""

    TIMED_OUT = ("w:TimedOut", 0x80338029)
    INVALID_SELECTORS = ("w:InvalidSelectors", 0x8033805B)
    INVALID_REQUEST = ("w:SchemaValidationError", 0x80338041)
    UNKNOWN_RESOURCE = ("a:DestinationUnreachable", 0x8033803A)
    UNSUPPORTED_ACTION = ("a:ActionNotSupported", 0x80338043)
    TOO_MANY_SHELLS = ("w:QuotaLimit", 0x803381A5)
    TOO_MANY_COMMANDS = ("w:QuotaLimit", 0x803381A6)
    ACCESS_DENIED = ("w:AccessDenied", 5)
    ABORTED = ("w:InternalError", 995)


class WsmanFault(Exception):
    """A request failed. The client receives the code and the message."""

    def __init__(self, code: FaultCode, message: str) -> None:
        super().__init__(message)
        self.code = code


@dataclass(frozen=True, slots=True)
class WsmanRequest:
    """One request. `shell_id` is in upper case, and is empty if the request selects no shell."""

    action: str
    message_id: str
    resource: str
    shell_id: str
    timeout_s: float
    max_reply_bytes: int
    options: Mapping[str, str]
    body: Element

    def element(self, path: str) -> Element:
        """Return the first element at `path` in the body. Raises WsmanFault if there is none."""
        found = self.body.find(path, NAMESPACES)
        if found is None:
            raise WsmanFault(FaultCode.INVALID_REQUEST, f"The request has no {path} element.")
        return found

    def elements(self, path: str) -> list[Element]:
        """Return all elements at `path` in the body."""
        return self.body.findall(path, NAMESPACES)

    def text(self, path: str) -> str:
        """Return the text of the first element at `path` in the body, or "" if there is none."""
        return self.body.findtext(path, "", NAMESPACES)


def parse(data: bytes) -> WsmanRequest:
    """Parse a SOAP envelope. Raises WsmanFault if it is malformed or has a document type declaration."""
    try:
        envelope: Element = ElementTree.fromstring(data, forbid_dtd=True)
    except (ParseError, DefusedXmlException, ValueError, LookupError) as error:
        raise WsmanFault(FaultCode.INVALID_REQUEST, f"The request is not acceptable XML: {error}") from None

    def header(path: str) -> str:
        return envelope.findtext(f"s:Header/{path}", "", NAMESPACES).strip()

    body, size = envelope.find("s:Body", NAMESPACES), header("w:MaxEnvelopeSize") or str(MAX_ENVELOPE_BYTES)
    if body is None or not re.fullmatch(r"\d{1,10}", size):
        raise WsmanFault(FaultCode.INVALID_REQUEST, "The request has no SOAP body, or an invalid MaxEnvelopeSize.")
    options = envelope.findall("s:Header/w:OptionSet/w:Option", NAMESPACES)
    return WsmanRequest(
        action=header("a:Action"),
        message_id=header("a:MessageID"),
        resource=header("w:ResourceURI"),
        shell_id=header("w:SelectorSet/w:Selector[@Name='ShellId']").upper(),
        timeout_s=seconds(header("w:OperationTimeout"), MAX_TIMEOUT_S),
        max_reply_bytes=min(int(size), MAX_ENVELOPE_BYTES),
        options={option.get("Name", ""): (option.text or "").strip() for option in options},
        body=body,
    )


def seconds(duration: str, maximum: float) -> float:
    """Convert an xs:duration such as PT1M30S to at most `maximum` seconds. "" gives `maximum`. Raises WsmanFault."""
    if not duration:
        return maximum
    match = _DURATION.fullmatch(duration)
    if match is None:
        raise WsmanFault(FaultCode.INVALID_REQUEST, f"{duration!r} is not a duration such as PT20S.")
    return min(maximum, sum(float(part or 0) * unit for part, unit in zip(match.groups(), (3600, 60, 1), strict=True)))


def content(element: Element) -> bytes:
    """Decode an element's Base64 text. Raises WsmanFault."""
    try:
        return base64.b64decode("".join((element.text or "").split()), validate=True)
    except ValueError:
        raise WsmanFault(FaultCode.INVALID_REQUEST, "The request contains invalid Base64.") from None


def guid(text: str | None = None) -> str:
    """Return a GUID in the upper-case form that Windows uses, or a new one if `text` is None. Raises WsmanFault."""
    try:
        return str(uuid.uuid4() if text is None else uuid.UUID(text)).upper()
    except ValueError:
        raise WsmanFault(FaultCode.INVALID_REQUEST, f"{text!r} is not a GUID.") from None


def reply(request: WsmanRequest, body: str) -> bytes:
    """Return the envelope that replies to `request` with the XML in `body`."""
    return _envelope(f"{request.action}Response", request.message_id, body)


def created(shell_id: str, resource: str) -> str:
    """Return the body of the reply to Create."""
    return (
        f"<x:ResourceCreated><a:ReferenceParameters><w:ResourceURI>{escape(resource)}</w:ResourceURI><w:SelectorSet>"
        f'<w:Selector Name="ShellId">{shell_id}</w:Selector></w:SelectorSet></a:ReferenceParameters>'
        f"</x:ResourceCreated><rsp:Shell><rsp:ShellId>{shell_id}</rsp:ShellId>"
        f"<rsp:ResourceUri>{escape(resource)}</rsp:ResourceUri></rsp:Shell>"
    )


def configuration() -> str:
    """Return the body of the reply to Get of CONFIG. Ruby's `winrm` gem needs it before it opens a PowerShell shell."""
    return (
        f'<cfg:Config xmlns:cfg="{CONFIG}"><cfg:MaxEnvelopeSizekb>{MAX_ENVELOPE_BYTES // 1024}</cfg:MaxEnvelopeSizekb>'
        f"<cfg:MaxTimeoutms>{MAX_TIMEOUT_S * 1000:.0f}</cfg:MaxTimeoutms></cfg:Config>"
    )


def received(command_id: str, chunks: Iterable[tuple[str, bytes]], exit_code: int | None) -> str:
    """Return the body of the reply to Receive. `chunks` are (stream, data); `exit_code` is None until the end."""
    command = f' CommandId="{command_id}"' if command_id else ""
    encoded = ((name, base64.b64encode(data).decode() or "\n") for name, data in chunks)  # decoders skip the line feed
    parts = [f'<rsp:Stream Name="{name}"{command}>{text}</rsp:Stream>' for name, text in encoded]
    if command_id:
        state, code = ("Running", "") if exit_code is None else ("Done", f"<rsp:ExitCode>{exit_code}</rsp:ExitCode>")
        parts.append(f'<rsp:CommandState{command} State="{SHELL}/CommandState/{state}">{code}</rsp:CommandState>')
    return f"<rsp:ReceiveResponse>{''.join(parts)}</rsp:ReceiveResponse>"


def fault(error: WsmanFault, relates_to: str, machine: str) -> bytes:
    """Return the envelope that reports `error`. It is sent with HTTP status 500."""
    (subcode, number), message = error.code.value, escape(str(error))
    body = (
        f"<s:Fault><s:Code><s:Value>s:Receiver</s:Value><s:Subcode><s:Value>{subcode}</s:Value></s:Subcode></s:Code>"
        f'<s:Reason><s:Text xml:lang="en-US">{message}</s:Text></s:Reason><s:Detail>'
        f'<f:WSManFault Code="{number}" Machine={quoteattr(machine)}><f:Message>{message}</f:Message></f:WSManFault>'
        "</s:Detail></s:Fault>"
    )
    return _envelope("http://schemas.dmtf.org/wbem/wsman/1/wsman/fault", relates_to, body)


def _envelope(action: str, relates_to: str, body: str) -> bytes:
    declarations = " ".join(f'xmlns:{prefix}="{uri}"' for prefix, uri in NAMESPACES.items())
    return (
        f"<s:Envelope {declarations}><s:Header><a:Action>{escape(action)}</a:Action>"
        f"<a:MessageID>uuid:{guid()}</a:MessageID><a:To>{NAMESPACES['a']}/role/anonymous</a:To>"
        f"<a:RelatesTo>{escape(relates_to)}</a:RelatesTo></s:Header><s:Body>{body}</s:Body></s:Envelope>"
    ).encode()
