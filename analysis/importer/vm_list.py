"""Reads a list of VMs from an RVTools workbook or a CSV file.

Both are tables with one VM per row, and the columns of the sheet vInfo are among those that a CSV file may have.
Headings are matched without regard to case, spaces or punctuation.
"""

import codecs
import csv
import io
import re
import warnings
import zipfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice, zip_longest
from typing import Final

from model.formats.sizes import parse_size
from model.formats.toml_cluster import MAX_MEMORY_MB, MAX_PROCESSORS

from . import remarks
from .draft import Remark
from .export_file import ExportInvalid

MAX_UNPACKED_BYTES: Final = 2 << 30
MAX_ROWS: Final = 1 << 20  # the limit of Excel
_NAME: Final = ("vm", "name", "vmname")
_MEMORY: Final = {
    **dict.fromkeys(("memorygb", "memorygib", "ramgb", "ramgib"), "GB"),
    **dict.fromkeys(("memorymb", "memorymib", "rammb", "rammib", "memory", "ram", "memorysize"), "MB"),
    **dict.fromkeys(("memoryassigned", "memorystartup"), "B"),
}
"""The headings of a memory column, and the unit of a plain number in it. The last two are those of Get-VM."""
_STARTUP_MEMORY: Final = {"startupmemorygb": "GB", "startupmemorymb": "MB", "startupmemory": "MB", "memorystartup": "B"}
_MIN_PLAIN_MB: Final = 512
_PROCESSORS: Final = ("cpus", "cpu", "vcpus", "vcpu", "processors", "processorcount", "numcpu")
_HOST: Final = ("host", "owner", "ownernode", "computername", "vmhost")
_CLUSTERED: Final = ("isclustered", "clustered", "ishighlyavailable", "highlyavailable")
_PRIORITIES: Final = {
    **dict.fromkeys(("", "medium", "clusterrestartpriority", "2000"), ""),
    **dict.fromkeys(("highest", "high", "3000"), "high"),
    **dict.fromkeys(("lowest", "low", "1000"), "low"),
    **dict.fromkeys(("disabled", "noautostart", "0"), "disabled"),
}
_RULE_KINDS: Final = {"affinity": "same-node", "antiaffinity": "different-node"}
_OFF: Final = ("poweredoff", "suspended", "off", "offline", "saved", "stopped")
_DATASTORE: Final = re.compile(r"\[(.+?)\]")
_RUNNING: Final = ("", "poweredon", "on", "online", "running")
_PATHS: Final = ("path", "diskpath", "configurationlocation")
_FOLDERS: Final = ("snapshotfilelocation", "checkpointfilelocation", "smartpagingfilepath")
_CLUSTER_VOLUME: Final = re.compile(r"[A-Z]:\\ClusterStorage\\([^\\]+)", re.IGNORECASE)
_SHARE: Final = re.compile(r"(\\\\[^\\]+\\[^\\]+)")
_LOCAL_PATH: Final = re.compile(r"[A-Z]:(?!\\ClusterStorage\\)", re.IGNORECASE)
_GROUPED: Final = re.compile(r"[0-9]{1,3}(?:[.,'\s][0-9]{3})+")
_SAVE_AGAIN: Final = "export it again from RVTools, or save it as .xlsx without a password"
_COLUMNS: Final = 'give the first row the headings "name" and "memory GB", or "name" and "memory MB"'


@dataclass(frozen=True, slots=True)
class ListedVm:
    """A VM with its real names. An amount that the file lacks is 0.

    `rules` has the name and kind of each rule; the kind is "" if it is unknown.
    """

    name: str
    memory_mb: int
    startup_memory_mb: int
    processors: int
    priority: str
    """"high", "low", "disabled", or "" for medium."""
    cluster: str
    host: str
    volumes: tuple[str, ...]
    rules: tuple[tuple[str, str], ...]
    is_off: bool
    is_workload: bool
    """False for a template, an SRM placeholder or a vSphere Cluster Services VM."""
    is_clustered: bool | None
    """None if the file does not say."""
    has_local_files: bool
    caveats: tuple[Remark, ...]
    """What its columns say that the lab file does not express."""


@dataclass(frozen=True, slots=True)
class ListedHost:
    """A host with its logical processors. A value that the file lacks is 0."""

    name: str
    cluster: str = ""
    memory_mb: int = 0
    processors: int = 0
    in_maintenance: bool = False


@dataclass(frozen=True, slots=True)
class VmList:
    """The VMs in a file, and the hosts if it lists them. `unread` names the columns and sheets that were not used."""

    vms: tuple[ListedVm, ...]
    hosts: tuple[ListedHost, ...] = ()
    unread: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _Row:
    """The non-empty cells of a row by their simplified heading. `place` locates the row in messages."""

    place: str
    cells: Mapping[str, str]
    titles: Mapping[str, str]
    """Each heading as the file spells it."""
    used: set[str] = field(default_factory=set)

    def text(self, *headings: str) -> str:
        """Return the first of these cells that is not empty, and count its column as used."""
        for heading in headings:
            if heading in self.cells:
                self.used.add(heading)
                return self.cells[heading]
        return ""

    def is_true(self, *headings: str) -> bool:
        return self.text(*headings).lower() in ("true", "yes", "1", "wahr", "vrai")

    def processors(self, *headings: str) -> int:
        text = self.text(*headings) or "0"
        if not re.fullmatch(r"[0-9]{1,4}(?:\.0+)?", text) or float(text) > MAX_PROCESSORS:
            raise self.invalid(f"{text[:40]!r} is not a number of processors", f"use up to {MAX_PROCESSORS}")
        return int(float(text))

    def megabytes(self, units: Mapping[str, str]) -> int:
        """Return the first size in these columns that is not 0, or else 0."""
        for heading in filter(self.cells.__contains__, units):
            text, unit = self.text(heading), units[heading]
            number = re.sub(r"\D", "", text) if unit != "GB" and _GROUPED.fullmatch(text) else text
            number = re.sub(r",(?=[0-9]{3}\b)", "", number).replace(",", ".")
            size = parse_size(number) or parse_size(f"{number} {unit}")
            if size is None or size >> 20 > MAX_MEMORY_MB:
                raise self.invalid(f"{text[:40]!r} is not an amount of memory", 'use a size such as "8 GB"')
            if size >> 20:
                return size >> 20
        return 0

    def invalid(self, text: str, remedy: str) -> ExportInvalid:
        return ExportInvalid(f"{self.place}: {text}", remedy)


def read_workbook(data: bytes) -> VmList:
    """Read the sheets vInfo, vDisk and vHost of an RVTools workbook. Only vInfo is required. Raises ExportInvalid."""
    sheets, other_sheets = _read_sheets(data)
    if "vinfo" not in sheets:
        raise ExportInvalid("the workbook has no sheet vInfo", "export all sheets in RVTools, or save your list as CSV")
    disks: dict[str, list[_Row]] = {}  # VMs of one name share an entry, which errs on the safe side
    for row in sheets.get("vdisk", []):
        disks.setdefault(row.text(*_NAME), []).append(row)
    vms = [_read_vm(row, disks.get(row.text(*_NAME), [])) for row in _vm_rows(sheets["vinfo"])]
    hosts = [_read_host(row) for row in sheets.get("vhost", []) if row.text("host", "name")]
    unread: list[str] = []
    for rows in sheets.values():
        unread += _unread_columns(rows)
    return VmList(tuple(vms), tuple(hosts), (*unread, *(f"sheet {title}" for title in other_sheets)))


def read_csv(data: bytes) -> VmList:
    """Read a table in UTF-8 or UTF-16 whose cells are separated by commas, semicolons or tabs. Raises ExportInvalid."""
    try:
        text = data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig")
    except UnicodeDecodeError:
        raise ExportInvalid("the file is neither UTF-8 nor UTF-16", 'save it as "CSV UTF-8"') from None
    text = re.sub(r"\A(?:#TYPE |sep=)[^\r\n]*", "", text)  # Windows PowerShell and Excel may write such a first line
    delimiter = max(",;\t", key=text.lstrip().partition("\n")[0].count)
    try:
        rows = _rows("", csv.reader(io.StringIO(text, newline=""), delimiter=delimiter, strict=True))
    except csv.Error as error:
        raise ExportInvalid(f"the file is not valid CSV ({error})", "check its quotation marks") from None
    rows = _vm_rows(rows)
    plain = [float(cell) for row in rows if re.fullmatch(r"[0-9]{1,3}", cell := row.text("memory", "ram"))]
    if len(plain) > len(rows) // 2 and min(plain) < _MIN_PLAIN_MB:
        raise ExportInvalid("the memory has no unit, and is too small to be in MB", _COLUMNS)
    vms = tuple(_read_vm(row, []) for row in rows)
    return VmList(vms, unread=_unread_columns(rows))


def _unread_columns(rows: Sequence[_Row]) -> tuple[str, ...]:
    """Return the titles of the columns that have a value, but were not used in any row."""
    filled: dict[str, str] = {}
    used: set[str] = set()
    for row in rows:
        filled |= {heading: row.titles[heading] for heading in row.cells}
        used |= row.used
    return tuple(title for heading, title in filled.items() if heading not in used)


def _read_sheets(data: bytes) -> tuple[dict[str, list[_Row]], list[str]]:
    """Return the rows of the sheets that the import uses, and the titles of the others that have data."""
    import openpyxl  # slow to import, and needed for no other format

    try:
        if sum(member.file_size for member in zipfile.ZipFile(io.BytesIO(data)).infolist()) > MAX_UNPACKED_BYTES:
            raise ExportInvalid("the workbook is too large", "delete every sheet except vInfo, vDisk and vHost")
        with warnings.catch_warnings(action="ignore", category=UserWarning):  # about styles and extensions
            workbook = openpyxl.load_workbook(io.BytesIO(data), read_only=True, data_only=True)
            sheets = {}
            others = []
            for sheet in workbook.worksheets:
                if (name := _simplified(sheet.title).removeprefix("tab")) in ("vinfo", "vdisk", "vhost"):
                    sheet.reset_dimensions()  # the declared size may be too small, or a million empty rows
                    sheets[name] = _rows(name, sheet.iter_rows(values_only=True), f"{sheet.title}, ")
                elif any(map(any, sheet.iter_rows(min_row=2, max_row=2, values_only=True))):
                    others.append(sheet.title)
            return sheets, others
    except ExportInvalid:
        raise
    except Exception as error:  # openpyxl passes on whatever its ZIP and XML parsers raise
        raise ExportInvalid(f"the file is not a readable .xlsx workbook ({error})", _SAVE_AGAIN) from error


def _rows(sheet: str, table: Iterable[Sequence[object]], place: str = "") -> list[_Row]:
    """Return the non-empty rows below the first. Some versions of RVTools begin each heading with the sheet's name."""
    headings: list[str] = []
    titles: dict[str, str] = {}
    rows = []
    for number, values in enumerate(islice(table, MAX_ROWS), 1):
        if not any(values):
            continue
        texts = ["" if value is None else str(value).strip() for value in values]
        if headings:
            cells = {heading: text for heading, text in zip(headings, texts, strict=False) if text}
            rows.append(_Row(f"{place}row {number}", cells, titles))
        else:
            headings = [_simplified(text).removeprefix(sheet) for text in texts]
            prefix = place.replace(",", "")
            titles = {heading: prefix + text for heading, text in zip(headings, texts, strict=True)}
    return rows


def _vm_rows(rows: Sequence[_Row]) -> list[_Row]:
    """Return the rows that describe a VM. Raises ExportInvalid if there are none, or a column is missing."""
    for what, headings in (("the VMs' names", _NAME), ("memory", _MEMORY)):
        if not any(row.text(*headings) for row in rows):
            raise ExportInvalid(f"the file has no column with {what}" if rows else "the file lists no VMs", _COLUMNS)
    return [row for row in rows if row.text(*_NAME, *_MEMORY)]


def _read_vm(row: _Row, disks: Sequence[_Row]) -> ListedVm:
    name, memory_mb = row.text(*_NAME), row.megabytes(_MEMORY)
    is_off = _simplified(row.text("powerstate", "state")) in _OFF
    is_workload = not (row.is_true("template") or row.is_true("srmplaceholder") or re.match(r"vCLS[ -]", name))
    if not name:
        raise row.invalid("the VM has no name", "fill in the cell, or delete the row")
    priority = row.text("harestartpriority", "priority")
    if _simplified(priority) not in _PRIORITIES:
        raise row.invalid(f"{priority[:40]!r} is not a priority", "use high, medium or low")
    volumes: list[str] = []
    for source in (row, *disks):
        volumes += _shared_storage(source)
    volumes += _items(row.text("volume", "volumes", "datastore"))
    return ListedVm(
        name=name,
        memory_mb=memory_mb,
        startup_memory_mb=row.megabytes(_STARTUP_MEMORY),
        processors=row.processors(*_PROCESSORS),
        priority=_PRIORITIES[_simplified(priority)],
        cluster=row.text("cluster"),
        host=row.text(*_HOST),
        volumes=tuple(volumes),
        rules=tuple(_read_rules(row)),
        is_off=is_off,
        is_workload=is_workload,
        is_clustered=row.is_true(*_CLUSTERED) if row.text(*_CLUSTERED) else None,
        has_local_files=_has_local_path(row, _PATHS),
        caveats=_caveats(row, disks),
    )


def _has_local_path(row: _Row, headings: Sequence[str]) -> bool:
    paths = [row.text(heading) for heading in headings]
    return any(map(_LOCAL_PATH.match, paths))


def _caveats(row: _Row, disks: Sequence[_Row]) -> tuple[Remark, ...]:
    found = {
        remarks.UNKNOWN_STATE: _simplified(row.text("powerstate", "state")) not in (*_RUNNING, *_OFF),
        remarks.DYNAMIC_MEMORY: row.is_true("dynamicmemoryenabled"),
        remarks.LOCAL_FOLDER: _has_local_path(row, _FOLDERS) and not _has_local_path(row, _PATHS),
        remarks.FAULT_TOLERANT: _simplified(row.text("ftstate")) not in ("", "notconfigured"),
        remarks.SHARED_OR_RAW_DISK: any(map(_is_shared_or_raw, disks)),
    }
    return tuple(remark for remark, applies in found.items() if applies)


def _is_shared_or_raw(disk: _Row) -> bool:
    modes = {_simplified(disk.text(heading)) for heading in ("sharingmode", "sharedbus")}
    return disk.is_true("raw") or not modes <= {"", "sharingnone", "nosharing"}


def _read_rules(row: _Row) -> Iterator[tuple[str, str]]:
    names = _items(row.text("clusterrulenames", "clusterrulename"))
    kinds = _items(row.text("clusterrules", "clusterrule"))
    for name, kind in zip_longest(names, kinds[: len(names)], fillvalue=""):
        yield name, _RULE_KINDS.get(_simplified(kind), "")


def _read_host(row: _Row) -> ListedHost:
    threads = row.processors("cores", "numcpucores") * (2 if row.is_true("htactive") else 1)
    return ListedHost(
        row.text("host", "name"),
        row.text("cluster"),
        row.megabytes(_MEMORY),
        min(threads, MAX_PROCESSORS),
        in_maintenance=row.is_true("inmaintenancemode"),
    )


def _shared_storage(row: _Row) -> list[str]:
    """Return the datastores, Cluster Shared Volumes and SMB shares in paths such as "[SAN01] web/web.vmdk"."""
    paths = map(row.text, _PATHS)
    matches = (_DATASTORE.match(path) or _CLUSTER_VOLUME.match(path) or _SHARE.match(path) for path in paths)
    return [match[1] for match in matches if match]


def _items(text: str) -> list[str]:
    return [item for part in re.split(r"[,;]", text) if (item := part.strip())]


def _simplified(text: str) -> str:
    return re.sub(r"[\W_]", "", text).lower()
