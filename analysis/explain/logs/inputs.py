"""Finds the logs among the paths that a user gives, and reads each one according to its content, not its name."""

import codecs
import io
import os
import re
import signal
import sys
import zipfile
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path, PureWindowsPath
from typing import IO, Final

from model.errors import Exit, Failure

from . import event_text, event_xml, exported_events, read_log
from .dates import DateOrder
from .exported_events import Export
from .libraries import is_usable
from .period import ALWAYS, Period
from .records import Log, common_zone

SUFFIXES: Final = (".log", ".txt", ".evtx", ".csv", ".xml", ".clixml", ".json", ".jsonl", ".zip")
"""The files that are read from a folder or an archive."""
ZIP_MAGIC: Final = b"PK\x03\x04"
CHUNK: Final = 1 << 18
"""The number of bytes read at a time."""
HEAD: Final = 1 << 15
"""The number of characters from which the format of a text file is detected."""
MAX_EXPORT: Final = 256 << 20
"""The largest event export, in bytes. Unlike a cluster log, an export is read into memory."""
MAX_UNPACKED: Final = 4 << 30
MAX_MEMBERS: Final = 1000
"""The most bytes, and the most logs, that one archive may contain."""
PARALLEL_BYTES: Final = 8 << 20
"""Sources of at least this size are read in parallel, if there are several of them."""
MAX_PROCESSES: Final = 4
_START_METHOD: Final = "fork" if hasattr(os, "fork") and sys.platform != "darwin" else "spawn"
"""A forked process need not import everything again, but Windows cannot fork, and on macOS it is unsafe."""
_FORMATS: Final = (
    "give the output of `Get-ClusterLog -Destination .`, or events as .evtx, XML, CSV, JSON or text from Event Viewer"
)


@dataclass(frozen=True, slots=True)
class Source:
    """A file, a member of an archive or standard input. `label` is for messages, and `size` is in bytes."""

    label: str
    size: int
    open: Callable[[], AbstractContextManager[IO[bytes]]]

    @property
    def name(self) -> str:
        """The file's name without its folder."""
        return PureWindowsPath(self.label).name


def files_in(path: Path) -> list[Path]:
    """Return the logs in a folder and in its immediate subfolders (one per node), or the path itself if it is a file.

    Raises Failure if the path does not exist, or the folder has no logs.
    """
    if not path.is_dir():
        try:
            path.stat()
        except OSError as error:
            raise Failure(Exit.NOT_FOUND, f"cannot read {path}: {error.strerror}") from None
        return [path]
    found = [file for file in chain(path.glob("*"), path.glob("*/*")) if file.is_file()]
    found.sort(key=lambda file: (len(file.parts), file.parts))  # on Windows, paths themselves compare without case
    if logs := [file for file in found if _is_log(file.relative_to(path).as_posix())]:
        return logs
    kinds = ", ".join(f"*{suffix}" for suffix in SUFFIXES)
    raise Failure(
        Exit.NOT_FOUND, f"{path} contains no logs ({kinds})", "create logs with Get-ClusterLog -Destination ."
    )


def _is_log(name: str) -> bool:
    return name.lower().endswith(SUFFIXES) and not any(part.startswith(".") for part in name.split("/"))


def sources_in(file: Path) -> list[Source]:
    """Return the members of a zip archive, or else the file itself. Raises Failure if an archive is refused."""
    source = Source(str(file), file.stat().st_size, partial(_open_file, file))
    if not file.is_file():  # a pipe can be read only once
        return [source]
    with _reading(source.label), source.open() as stream:
        return _members(source) if stream.read(len(ZIP_MAGIC)) == ZIP_MAGIC else [source]


def _open_file(file: Path) -> IO[bytes]:
    return file.open("rb")


def from_stream(label: str, stream: IO[bytes]) -> Source:
    """Return a source for an open stream, such as standard input."""
    return Source(label, 0, lambda: stream)


def _members(archive: Source) -> list[Source]:
    """List the logs in an archive. Nothing is extracted to disk, and `zipfile` stops at a member's declared size."""
    with archive.open() as stream, zipfile.ZipFile(stream) as opened:
        members = [member for member in opened.infolist() if _is_log(member.filename.removeprefix("./"))]
    if len(members) > MAX_MEMBERS or sum(member.file_size for member in members) > MAX_UNPACKED:
        problem = f"{archive.label} contains more than {MAX_MEMBERS} logs or {MAX_UNPACKED >> 20} MiB"
        raise Failure(Exit.REFUSED, problem, "unpack it and name the files that matter")
    if not members:
        raise Failure(Exit.REFUSED, f"{archive.label} contains no logs", _FORMATS)
    return [
        Source(f"{archive.label}/{member.filename}", member.file_size, partial(_open_member, archive, member))
        for member in members
    ]


@contextmanager
def _open_member(archive: Source, member: zipfile.ZipInfo) -> Iterator[IO[bytes]]:
    if member.flag_bits & 1 or member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
        problem = f"{archive.label}/{member.filename} is encrypted, or is not compressed with Deflate"
        raise Failure(Exit.REFUSED, problem, "unpack the archive first")
    with archive.open() as stream, zipfile.ZipFile(stream) as opened, opened.open(member) as content:
        yield content


@contextmanager
def _reading(label: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Failure(Exit.NOT_FOUND, f"cannot read {label}: {error.strerror or error}") from None
    except (zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError, UnicodeError) as error:
        raise Failure(Exit.REFUSED, f"{label} is damaged: {error}", "copy the file again") from None


def read_all[Result](
    sources: Sequence[Source], reader: Callable[[Source], Result], done: Callable[[int], object] = lambda _: None
) -> list[Result | Failure]:
    """Return, for each source, the result of `reader` or the Failure that it raised.

    Large sources are read in parallel, so `reader` and its results must be picklable. `done` is called with the size of
    each source that has been read.
    """
    large = [source for source in sources if source.size >= PARALLEL_BYTES]
    processes = min(len(large), os.cpu_count() or 1, MAX_PROCESSES)
    outcomes = {}
    with ExitStack() as stack:
        pending = {}
        if processes > 1:
            import multiprocessing
            from concurrent.futures import ProcessPoolExecutor

            # Ctrl-C ends a reader without a traceback.
            context = multiprocessing.get_context(_START_METHOD)
            pool = ProcessPoolExecutor(processes - 1, context, signal.signal, (signal.SIGINT, signal.SIG_DFL))
            stack.callback(pool.shutdown, cancel_futures=True)
            others = (source for number, source in enumerate(large) if number % processes)  # the rest are read here
            pending = {source: pool.submit(_attempt, reader, source) for source in others}
        for source in sorted(sources, key=lambda source: source in pending):
            outcomes[source] = pending[source].result() if source in pending else _attempt(reader, source)
            done(source.size)
    return [outcome[0] if len(outcome) == 1 else Failure(*outcome) for outcome in map(outcomes.__getitem__, sources)]


def _attempt[Result](reader: Callable[[Source], Result], source: Source) -> tuple[Result] | tuple[Exit, str, str]:
    """Return the result or the arguments of the Failure, which cannot be pickled itself."""
    try:
        return (reader(source),)
    except Failure as failure:
        return failure.status, failure.text, failure.remedy


def in_common_zone(period: Period, sources: Sequence[Source]) -> Period:
    """Return the period in local time if the header of any source says so, so that it is the same in all logs.

    Pipes are not examined, because they can be read only once.
    """
    headers = []
    for source in sources if period.needs_zone else ():
        if source.size:
            with suppress(Failure), _reading(source.label), source.open() as stream:  # `read` reports the failure
                begin = stream.read(2 * HEAD)
                headers += read_log.parse(source.name, [begin.decode(read_log.encoding_of(begin), "replace")], ())
    return period.in_zone(common_zone(headers)) if any(log.is_local for log in headers) else period


def read(
    source: Source,
    phrases: Sequence[str] | None,
    order: DateOrder | None = None,
    period: Period = ALWAYS,
) -> list[Log]:
    """Return one log for each computer in a source. Raises Failure if nothing in it can be read.

    See `read_log.parse` for `phrases`, `dates.parse` for `order`, and `Log` for `period`.
    """
    with _reading(source.label), source.open() as stream:
        chunks = iter(partial(stream.read, CHUNK), b"")
        begin = next(chunks, b"")
        if begin.startswith(ZIP_MAGIC):
            raise Failure(Exit.REFUSED, f"{source.label} is an archive within an archive or a pipe", "unpack it first")
        if begin.startswith(event_xml.EVTX_MAGIC):
            if not is_usable("evtx"):
                remedy = "save the events as XML, or reinstall from the source folder: pip install '.[explain]'"
                raise Failure(Exit.REFUSED, f"{source.label} is an .evtx file, which needs the explain extra", remedy)
            return _logs(source, event_xml.read_evtx(_whole(source, begin, chunks)), order, period)
        encoding = read_log.encoding_of(begin)
        reader = _export_reader(begin[: 2 * HEAD].decode(encoding, "replace")[:HEAD])
        if reader is None:
            pieces = codecs.iterdecode(chain([begin], chunks), encoding, "replace")
            return _cluster_logs(source, read_log.parse(source.name, pieces, phrases, period))
        text = _whole(source, begin, chunks).decode(encoding, "replace").replace("\xa0", " ")
    if reader is not _read_list:
        return _logs(source, reader(text) or Export(), order, period)
    export, rest = event_text.read_list(_rows(text))
    between = read_log.parse(source.name, ["\n".join(rest)], phrases, period)
    logs = _logs(source, export, order, period)
    if between[0].extent:
        return [*logs, *between]
    logs[0].lines = sorted((*logs[0].lines, *between[0].lines), key=lambda line: line.at)
    return logs


def names_in(source: Source, names: Iterable[str]) -> frozenset[str]:
    """Return the node names that occur anywhere in a cluster log. A name that spans two chunks is missed."""
    wanted, found = set(names), set[str]()
    with suppress(Failure), _reading(source.label), source.open() as stream:  # `read` reports the failure
        chunk = stream.read(CHUNK)
        encoding = "utf-16-le" if read_log.encoding_of(chunk).startswith("utf-16") else "utf-8"
        while chunk and wanted:
            if candidates := [name for name in wanted if name.encode(encoding, "replace") in chunk]:
                text = chunk.decode(encoding, "replace")
                found.update(name for name in candidates if re.search(rf"[^\w-]{re.escape(name)}[^\w-]", text))
                wanted -= found
            chunk = stream.read(CHUNK)
    return frozenset(found)


def _whole(source: Source, begin: bytes, chunks: Iterator[bytes]) -> bytes:
    data = io.BytesIO()
    for chunk in chain([begin], chunks):
        data.write(chunk)
        if data.tell() > MAX_EXPORT:
            problem = f"{source.label} is an event export of more than {MAX_EXPORT >> 20} MiB"
            raise Failure(Exit.REFUSED, problem, "export only the hours around the incident")
    return data.getvalue()


def _export_reader(head: str) -> Callable[[str], Export | None] | None:
    """Return the reader for a text that begins with `head`, or None if the text is not an event export."""
    if re.search(r"^\[=== ", head, re.MULTILINE):
        return None
    if re.match(r"\s*(?:\[\s*)?\{", head):
        return exported_events.read_json
    if re.match(r"\s*(?:<\?xml[^>]*>\s*)?<Objs\b", head):
        return event_xml.read_clixml
    if re.match(r"[\s-]*<", head) and event_xml.EVENT.search(head):
        return event_xml.read_events
    if exported_events.read_csv(head):
        return exported_events.read_csv
    rows = _rows(head)
    if event_text.is_table(rows):
        return lambda text: event_text.read_table(_rows(text))
    if event_text.is_list(rows):
        return _read_list
    return event_xml.read_events if event_xml.EVENT.search(head) and "<EventID" in head else None


def _read_list(text: str) -> Export:
    return event_text.read_list(_rows(text))[0]


def _rows(text: str) -> list[str]:
    """Split text into lines, without the colours that PowerShell 7 adds."""
    return re.sub(r"\x1b\[[\d;]*m|\r", "", text).split("\n")


def _logs(source: Source, export: Export, order: DateOrder | None, period: Period) -> list[Log]:
    if logs := exported_events.to_logs(source.name, export, order, period):
        return logs
    reason = f": {export.damage[0]}" if export.damage else ""
    raise Failure(Exit.REFUSED, f"{source.label} contains no readable events{reason}", "export the events again")


def _cluster_logs(source: Source, logs: list[Log]) -> list[Log]:
    if not any(log.extent or log.lines for log in logs):
        raise Failure(Exit.REFUSED, f"{source.label} contains no cluster log lines and no exported events", _FORMATS)
    return logs
