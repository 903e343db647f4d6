"""The interface that iSCSI connections need from the array. `portal` implements it."""

from enum import IntEnum
from typing import Protocol

from model.cluster.vocabulary import LunId
from runtime.iscsi.chap import Secrets
from san.scsi.device_server import DeviceServer

from .fast_path import DirectIo


class LoginStatus(IntEnum):
    """Status class and detail of a login response (RFC 7143 11.13.5)."""

    SUCCESS = 0x0000
    INITIATOR_ERROR = 0x0200
    AUTHENTICATION_FAILURE = 0x0201
    NOT_FOUND = 0x0203
    UNSUPPORTED_VERSION = 0x0205
    MISSING_PARAMETER = 0x0207
    CANNOT_INCLUDE_IN_SESSION = 0x0208
    SESSION_TYPE_NOT_SUPPORTED = 0x0209
    INVALID_DURING_LOGIN = 0x020B
    SERVICE_UNAVAILABLE = 0x0301
    OUT_OF_RESOURCES = 0x0302


class Opened(Protocol):
    """A normal (non-discovery) session for one I_T nexus."""

    @property
    def tsih(self) -> int:
        """Target session identifying handle, 1 to 65535."""

    @property
    def device_server(self) -> DeviceServer:
        """The device server that executes this nexus's CDBs."""

    def fast_path(self, lun: LunId) -> DirectIo | None:
        """Return the fast path to a unit, or None if commands must go through `device_server`."""

    def reset(self, lun: LunId | None) -> None:
        """Perform LOGICAL UNIT RESET, or TARGET RESET if `lun` is None. This also aborts other sessions' tasks."""


class ArrayInterface(Protocol):
    """The array, as seen by a connection."""

    def knows(self, target: str) -> bool:
        """Return True if the array has a target with this name."""

    def group(self, target: str, portal: int) -> int:
        """Return the target portal group tag of a portal. Portals are numbered from 1."""

    def secrets(self, initiator: str, isid: bytes) -> Secrets | None:
        """Return the CHAP secrets for an initiator, or None if it does not need to authenticate."""

    def addresses(self) -> list[tuple[str, list[tuple[str, int]]]]:
        """Return each target's name with its portals, as (host:port, portal group tag)."""

    def open(self, initiator: str, isid: bytes, group: int, target: str) -> Opened | LoginStatus:
        """Open a session, replacing any earlier session of the same nexus. Return a status if the login is refused."""

    def random(self, size: int) -> bytes:
        """Return `size` cryptographically secure random bytes."""
