"""Executes CDBs for one I_T nexus and returns status, sense data and parameter data.

`operations` decodes the CDB, the array's core executes the command, and `parameter_data` encodes the result. The only
state kept here is the copy status in `extended_copy`.
"""

from collections.abc import Callable
from typing import Final, NamedTuple, TypeAlias

from model.cluster.vocabulary import LunId
from model.storage.scsi import (
    Capabilities,
    Capacity,
    Describe,
    DeviceCommand,
    FullStatus,
    Keys,
    Mapping,
    Read,
    Reservation,
    Result,
    Status,
    Topic,
    Unit,
    Write,
)
from san.core import sense

from . import extended_copy
from . import parameter_data as data_of
from .operations import DATA_OUT_LENGTH, ScsiOperation, find

Perform: TypeAlias = Callable[[LunId, DeviceCommand], Result]
"""Executes a command for this nexus in the array's core, synchronously."""

_STATUS: Final = {
    Status.GOOD: 0x00,
    Status.CHECK_CONDITION: 0x02,
    Status.BUSY: 0x08,
    Status.RESERVATION_CONFLICT: 0x18,
    Status.UNKNOWN: 0x02,
}
NO_LUN: Final = LunId(1 << 16)
"""A number outside the range of valid LUNs."""


class ScsiResponse(NamedTuple):
    """The response to one CDB. `sense` is empty unless the status is CHECK CONDITION."""

    status: int
    sense: bytes
    data: bytes


_GOOD: Final = ScsiResponse(0, b"", b"")


def lun_of(field: bytes) -> LunId | None:
    """Decode an 8-byte LUN field (SAM-4 4.6). Return None if its addressing method is not supported."""
    if field[2:] != b"\0\0\0\0\0\0":
        return None
    method, high = field[0] >> 6, field[0] & 0x3F
    if method == 0 and high == 0:
        return LunId(field[1])
    if method == 1:
        return LunId(high << 8 | field[1])
    return None


class DeviceServer:
    """The device server for one I_T nexus."""

    def __init__(
        self,
        perform: Perform,
        target: str,
        group: int,
        thin: Callable[[LunId], bool],
        *,
        unit_id: Callable[[int], str] = str,
        volatile: bool = False,
    ) -> None:
        """Create the server. A LUN's serial number is derived from its `unit_id`, which by default is its number.

        If `volatile` is set, writes without FUA are not durable until SYNCHRONIZE CACHE.
        """
        self._perform = perform
        self._unit_id = unit_id
        self._target = target
        self._group = group
        self._thin = thin
        self._volatile = volatile
        self._copier = extended_copy.Copier(perform)

    @staticmethod
    def data_out_length(cdb: bytes) -> int | None:
        """Return the number of Data-Out bytes that the CDB specifies, or None if the operation takes no data."""
        sends = DATA_OUT_LENGTH.get(cdb[0])
        return None if sends is None else sends(cdb)

    def run(self, lun: LunId | None, cdb: bytes, data: bytes | memoryview = b"") -> ScsiResponse:
        """Execute one CDB, padded to 16 bytes, with its Data-Out buffer."""
        found = find(cdb)
        if type(found) is Result:
            return self._refused(lun, found)
        assert isinstance(found, ScsiOperation), "find() returns an Operation or a Result"
        command = found.decode(cdb, data)
        if type(command) is Result:
            return self._refused(lun, command)
        result = self._perform(NO_LUN if lun is None else lun, command)  # type: ignore[arg-type]
        kind = type(command)
        if result.status is Status.GOOD:
            if kind is Read:
                return ScsiResponse(0, b"", result.payload)  # type: ignore[arg-type]
            if kind is Write:
                return _GOOD
        elif kind is not Describe:
            return _failed(result)
        return self._encode_response(found, cdb, bytes(data), lun, command, result)  # type: ignore[arg-type]

    def _refused(self, lun: LunId | None, why: Result) -> ScsiResponse:
        """Reject an invalid CDB. LOGICAL UNIT NOT SUPPORTED takes precedence if the unit does not exist."""
        unit = self._perform(NO_LUN if lun is None else lun, Describe(Topic.REPORT_LUNS))
        return _failed(why if unit.status is Status.GOOD else sense.NOT_SUPPORTED)

    def _encode_response(
        self,
        operation: ScsiOperation,
        cdb: bytes,
        data: bytes,
        lun: LunId | None,
        command: DeviceCommand,
        result: Result,
    ) -> ScsiResponse:
        """Encode the result of a successful command, or of a query that is valid even for a missing unit."""
        encoded = self._parameter_data(cdb, data, lun, command, result)
        if isinstance(encoded, Result):
            return _failed(encoded, _SELECTOR_BYTE if encoded is sense.INVALID_FIELD else 0)
        if operation.allocation is not None:
            at, size = operation.allocation
            encoded = encoded[: int.from_bytes(cdb[at : at + size], "big")]
        return ScsiResponse(0, b"", encoded)

    def _parameter_data(
        self, cdb: bytes, data: bytes, lun: LunId | None, command: DeviceCommand, result: Result
    ) -> bytes | Result:
        payload = result.payload
        match payload:
            case Unit():
                return self._query_data(cdb, data, lun, command, result, payload)
            case Capacity():
                if cdb[0] == 0x25:
                    return data_of.capacity10(payload)
                return data_of.capacity16(payload, lun is not None and self._thin(lun))
            case Mapping():
                return data_of.lba_status(cdb, payload)
            case Keys() | Reservation() | Capabilities() | FullStatus():
                return data_of.reserve_in(payload)
            case _:
                pass
        return b"" if result.status is Status.GOOD else result

    def _identity(self, lun: int) -> data_of.UnitIdentity:
        return data_of.UnitIdentity(self._target, self._unit_id(lun), self._group)

    def _query_data(
        self, cdb: bytes, data: bytes, lun: LunId | None, command: DeviceCommand, result: Result, unit: Unit
    ) -> bytes | Result:
        assert isinstance(command, Describe), "only queries return a Unit"
        present = result.status is Status.GOOD
        match command.topic:
            case Topic.INQUIRY:
                identity = self._identity(-1 if lun is None else lun)
                page = data_of.inquiry(cdb, unit, present, identity)
                return sense.INVALID_FIELD if page is None else page
            case Topic.REPORT_LUNS:
                if cdb[2] > 2:
                    return sense.INVALID_FIELD
                return data_of.report_luns(unit if cdb[2] != 1 else Unit(0, False, False))
            case Topic.REQUEST_SENSE:
                return data_of.request_sense(cdb, result)
            case Topic.MODE_SENSE:
                return data_of.mode_sense(cdb, unit, volatile=self._volatile)
            case Topic.MODE_SELECT:
                return data_of.mode_select(cdb, data, volatile=self._volatile) or b""
            case Topic.OPERATION_CODES:
                return data_of.operation_codes(cdb)
            case Topic.DEFECTS:
                return data_of.defects(cdb)
            case Topic.COPY:
                named = {self._identity(lun).naa: LunId(lun) for lun in unit.luns}
                return self._copier.copy(data, named) or b""
            case Topic.COPY_RESULTS:
                return extended_copy.parameters() if cdb[1] & 0x1F else self._copier.status(cdb[2])


_SELECTOR_BYTE: Final = 2
"""The CDB byte that selects the page or report. Sense data points to this byte if the selection is unsupported."""


def _failed(result: Result, field: int = 0) -> ScsiResponse:
    what = result.sense
    return ScsiResponse(_STATUS[result.status], data_of.fixed_sense(what, field) if what is not None else b"", b"")
