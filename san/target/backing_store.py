"""The array's data directory: sparse files for each LUN, and reservations in a SQLite database.

Operations are applied in the order in which the core issued them. `commit` makes them durable, and `driver` sends no
response until then. The array refuses to open a damaged or inconsistent directory.

    <directory>/array.sqlite    each LUN's `LunImage` with a checksum, and its random id (WAL, one connection)
    <directory>/lun-<n>.blocks  the 512-byte blocks of LUN n; never shorter than the size in its image
    <directory>/lun-<n>.blocks.<i>  further segments of a very large LUN (see `lun_file`)
    <directory>/lun-<n>.deleted the first segment while the deletion of LUN n is being committed
    <directory>/lock            locked while an array uses the directory
"""

import contextlib
import errno
import fcntl
import os
import secrets
import shutil
import sqlite3
import tempfile
import zlib
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.formats import canonical_json, upgrades
from runtime.process import durable_files, sqlite_files
from runtime.process.lun_file import LOCK_FILE, LunFile, segments
from san.core.interface import ArrayImage, LunImage

FORMAT: Final = 2
MAX_CACHED_BLOCKS: Final = 65_536  # 32 MiB, as on a small array; a full cache is flushed
_DATABASE: Final = "array.sqlite"
_DELETED: Final = ".deleted"


class MediaError(Exception):
    """The data directory is unusable. The message gives the file, the problem and the remedy."""

    def __init__(self, path: Path, problem: str, remedy: str) -> None:
        super().__init__(f"{path}: {problem}. {remedy}")
        self.path = path
        self.problem = problem


class Media:
    """An array's open data directory. Any `OSError` after opening means that the store failed and the array must stop.

    If `power_loss_safe` is set, durable data is flushed to the device. Otherwise it is only handed to the kernel, so it
    survives a process crash but not a machine crash. If `write_cache` is set, blocks written without FUA stay in memory
    until flushed, so killing the process loses them as a power cut would.
    """

    def __init__(self, directory: Path, *, power_loss_safe: bool = True, write_cache: bool = False) -> None:
        """Open or create the directory. Raises MediaError if it is in use or damaged."""
        self._directory = directory
        self._safe = power_loss_safe
        self._caching = write_cache
        self._files: dict[LunId, LunFile] = {}
        self._unit_ids: dict[int, str] = {}
        self._unsynced: set[LunId] = set()
        self._cache: dict[LunId, dict[int, bytes]] = {}
        self._cached_blocks = 0
        self._saving = False
        self.commits = 0
        self.syncs = 0
        durable_files.make_directory(directory)
        with contextlib.ExitStack() as on_error:
            self._lock = self._take_lock()
            on_error.callback(os.close, self._lock)
            self._database = _open_database(directory, power_loss_safe=power_loss_safe)
            on_error.callback(self._database.close)
            self.images: dict[LunId, LunImage] = _load_images(directory, self._database)
            self._open_files()
            self._load_unit_ids()
            on_error.pop_all()

    def image(self) -> ArrayImage:
        """Return the saved state of all LUNs, sorted by number."""
        return ArrayImage(tuple(self.images[lun] for lun in sorted(self.images)))

    def unit_id(self, lun: int) -> str:
        """Return the random id that a LUN got when it was created, or "" if there is no such LUN."""
        return self._unit_ids[lun] if lun in self.images else ""

    def has_data(self, lun: LunId, first_block: int = 0) -> bool:
        """Return True unless it is certain that a LUN's files are blank from `first_block` on."""
        offset = first_block * BLOCK_BYTES
        end = self.images[lun].blocks * BLOCK_BYTES
        while offset < end:
            length, is_data = self._files[lun].extent(offset, end)
            if is_data:
                return True
            offset += length
        return False

    def close(self) -> None:
        """Flush everything and unlock the directory."""
        for lun in sorted(self._cache):
            self.flush(lun)
        self.commit()
        self._database.close()
        for file in self._files.values():
            file.close()
        os.close(self._lock)

    # -- opening ---------------------------------------------------------------------------------------------------

    def _take_lock(self) -> int:
        path = self._directory / LOCK_FILE
        lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
            raise MediaError(path, "another array is using this directory", "Stop it first.") from None
        return lock

    def _load_unit_ids(self) -> None:
        try:
            self._database.execute("CREATE TABLE IF NOT EXISTS unit_ids(lun INTEGER PRIMARY KEY, id TEXT NOT NULL)")
            self._unit_ids.update(self._database.execute("SELECT lun, id FROM unit_ids"))
            for lun in self.images.keys() - self._unit_ids.keys():  # earlier versions stored none
                self._draw_unit_id(lun)
        except sqlite3.Error as error:
            raise _corrupt(self._directory / _DATABASE, str(error)) from None

    def _draw_unit_id(self, lun: LunId) -> None:
        self._unit_ids[lun] = secrets.token_hex(16)
        self._database.execute("INSERT OR REPLACE INTO unit_ids VALUES(?,?)", (lun, self._unit_ids[lun]))

    def _open_files(self) -> None:
        unlisted = _check_files(self._directory, self.images)
        for image in self.images.values():
            path = self._path(image.lun)
            if not path.exists():
                path.with_suffix(_DELETED).rename(path)
            self._files[image.lun] = LunFile(path)
            self._files[image.lun].open(image.blocks * BLOCK_BYTES)
        for path in (*unlisted, *self._directory.glob(f"lun-*{_DELETED}")):
            path.unlink()  # the array was killed while creating the LUN, or after committing its deletion

    def _path(self, lun: LunId) -> Path:
        return _lun_path(self._directory, lun)

    # -- effects of the core ---------------------------------------------------------------------------------------

    def save(self, lun: LunId, image: LunImage | None) -> None:
        """Replace the saved state of one LUN. The change is durable after the next `commit`."""
        if not self._saving:
            self._database.execute("BEGIN IMMEDIATE")
            self._saving = True
        if image is None:
            del self.images[lun]
            self._database.execute("DELETE FROM luns WHERE lun=?", (lun,))
            return
        if lun not in self.images:
            self._draw_unit_id(lun)
        self.images[lun] = image
        data = canonical_json.dump(image)
        self._database.execute("INSERT OR REPLACE INTO luns VALUES(?,?,?)", (lun, data, zlib.crc32(data)))

    def allocate(self, lun: LunId, blocks: int, fresh: bool) -> None:
        """Create (if `fresh`) or extend a LUN's file to `blocks` blocks."""
        if fresh:
            self._path(lun).touch(0o600, exist_ok=False)
            self._files[lun] = LunFile(self._path(lun))
        self._files[lun].open(blocks * BLOCK_BYTES)
        if self._safe:
            self._files[lun].sync()
            durable_files.sync_directory(self._directory)

    def discard(self, lun: LunId) -> None:
        """Remove the file of a deleted LUN."""
        deleted = self._path(lun).with_suffix(_DELETED)
        with contextlib.suppress(FileNotFoundError):
            self._path(lun).rename(deleted)
        if self._safe:
            durable_files.sync_directory(self._directory)
        self._commit_saves()
        self._files.pop(lun).close()
        self._unsynced.discard(lun)
        self._cached_blocks -= len(self._cache.pop(lun, ()))
        for segment in self._directory.glob(f"{self._path(lun).name}.*"):
            segment.unlink()
        deleted.unlink(missing_ok=True)

    @property
    def direct(self) -> bool:
        """True if there is no write cache, so a LUN's file always has its current blocks."""
        return not self._caching

    def file(self, lun: LunId) -> LunFile:
        """Return a LUN's file for reading. It is valid until the LUN is deleted."""
        return self._files[lun]

    def write(self, lun: LunId, lba: int, data: bytes | memoryview, fua: bool) -> None:
        """Write blocks. They are durable after the next `commit` if `fua` is set or there is no write cache.

        Pending state is committed first, so that a write never reaches the disk before the reservation that allowed it.
        """
        if self._saving:
            self._commit_saves()
        if self._caching:
            if not fua:
                self._cache_blocks(lun, lba, data)
                return
            self._drop_cached(lun, lba, len(data) // BLOCK_BYTES)
        self._files[lun].write(lba * BLOCK_BYTES, data)
        if self._safe:
            self._unsynced.add(lun)

    def fill(self, lun: LunId, lba: int, blocks: int, block: bytes | None) -> None:
        """Repeat one block over an extent. If `block` is None, deallocate the extent so that it reads as zeros."""
        if self._saving:
            self._commit_saves()
        self._drop_cached(lun, lba, blocks)
        file, at, size = self._files[lun], lba * BLOCK_BYTES, blocks * BLOCK_BYTES
        if block is None:
            file.deallocate(at, size)
        else:
            file.fill(at, size, block)
        self._unsynced.add(lun)

    def mapped(self, lun: LunId, lba: int) -> tuple[int, bool]:
        """Return the length in blocks of the data or hole that starts at `lba`, and whether it is allocated."""
        self.flush(lun)  # blocks in the write cache are mapped too, but the file does not show them yet
        size, allocated = self._files[lun].extent(lba * BLOCK_BYTES, self.images[lun].blocks * BLOCK_BYTES)
        return max(1, size // BLOCK_BYTES), allocated

    def read(self, lun: LunId, lba: int, blocks: int) -> bytes | None:
        """Return the most recently written data, or None after a read error."""
        try:
            data = self._files[lun].read(lba * BLOCK_BYTES, blocks * BLOCK_BYTES)
        except OSError:
            return None
        if len(data) != blocks * BLOCK_BYTES:
            return None
        cached = self._cache.get(lun)
        if not cached:
            return data
        old = (data[at : at + BLOCK_BYTES] for at in range(0, len(data), BLOCK_BYTES))
        return b"".join(cached.get(lba + index, block) for index, block in enumerate(old))

    def flush(self, lun: LunId) -> None:
        """Write out the LUN's cached blocks. They are durable after the next `commit`."""
        cached = self._cache.pop(lun, None)
        if cached is not None:
            self._cached_blocks -= len(cached)
            for lba in sorted(cached):
                self._files[lun].write(lba * BLOCK_BYTES, cached[lba])
            self._unsynced.add(lun)

    def commit(self) -> None:
        """Make all operations so far durable, except for blocks still in the write cache."""
        if self._saving:
            self._commit_saves()
        if self._unsynced:
            if self._safe:
                for lun in self._unsynced:
                    self._files[lun].sync()
                self.syncs += len(self._unsynced)
            self._unsynced.clear()

    def _commit_saves(self) -> None:
        if self._saving:
            self._database.execute("COMMIT")
            self._saving = False
            self.commits += 1

    # -- the write cache -------------------------------------------------------------------------------------------

    def _cache_blocks(self, lun: LunId, lba: int, data: bytes | memoryview) -> None:
        cached = self._cache.setdefault(lun, {})
        before = len(cached)
        for index in range(len(data) // BLOCK_BYTES):
            cached[lba + index] = bytes(data[index * BLOCK_BYTES : (index + 1) * BLOCK_BYTES])
        self._cached_blocks += len(cached) - before
        if self._cached_blocks > MAX_CACHED_BLOCKS:
            for full in sorted(self._cache):
                self.flush(full)

    def _drop_cached(self, lun: LunId, lba: int, blocks: int) -> None:
        cached = self._cache.get(lun)
        if cached:
            for index in range(blocks):
                if cached.pop(lba + index, None) is not None:
                    self._cached_blocks -= 1


def check_directory(directory: Path) -> None:
    """Raise MediaError if `Media` would refuse a directory for its contents. Changes no file. Raises OSError."""
    with tempfile.TemporaryDirectory(prefix="hvc-array-") as temporary:
        for file in directory.glob(f"{_DATABASE}*"):  # SQLite cannot read a write-ahead log without writing
            shutil.copyfile(file, Path(temporary, file.name))
        database = _open_database(directory, power_loss_safe=False, copy=Path(temporary, _DATABASE))
        with contextlib.closing(database):
            _check_files(directory, _load_images(directory, database))


def _open_database(directory: Path, *, power_loss_safe: bool, copy: Path | None = None) -> sqlite3.Connection:
    """Open the database of a directory, or its `copy`. Raises MediaError."""
    path = directory / _DATABASE
    is_new = not any(directory.glob("lun-*")) and not (path.exists() and path.stat().st_size)
    _require_format(path, sqlite_files.stored_version(path))
    if not is_new and (damage := sqlite_files.find_damage(path)) is not None:
        raise _corrupt(path, damage)
    database = None
    try:
        database = sqlite3.connect(copy or path, isolation_level=None)
        database.execute("PRAGMA journal_mode=WAL")
        database.execute(f"PRAGMA synchronous={'FULL' if power_loss_safe else 'OFF'}")
        (found,) = database.execute("PRAGMA quick_check(1)").fetchone()
        if found != "ok":
            raise sqlite3.DatabaseError(found)
        (version,) = database.execute("PRAGMA user_version").fetchone()
        if version == 0:
            database.execute(
                "CREATE TABLE IF NOT EXISTS luns"
                "(lun INTEGER PRIMARY KEY, image BLOB NOT NULL, checksum INTEGER NOT NULL)"
            )
            database.execute(f"PRAGMA user_version={FORMAT}")
        _require_format(path, version)
    except sqlite3.Error as error:
        if database is not None:
            database.close()
        raise _corrupt(path, str(error)) from None
    return database


def _load_images(directory: Path, database: sqlite3.Connection) -> dict[LunId, LunImage]:
    path = directory / _DATABASE
    images = {}
    try:
        rows = database.execute("SELECT lun, image, checksum FROM luns ORDER BY lun").fetchall()
    except sqlite3.Error as error:
        raise _corrupt(path, str(error)) from None
    for lun, data, checksum in rows:
        if not isinstance(data, bytes) or zlib.crc32(data) != checksum:
            raise _corrupt(path, f"the state of LUN {lun} does not match its checksum")
        try:
            image = upgrades.load(LunImage, data)
        except canonical_json.Malformed as error:
            raise _corrupt(path, f"the state of LUN {lun} cannot be read: {error}") from None
        if image.lun != lun:
            raise _corrupt(path, f"the row of LUN {lun} holds the state of LUN {image.lun}")
        images[image.lun] = image
    return images


def _check_files(directory: Path, images: dict[LunId, LunImage]) -> list[Path]:
    """Return the leftover files of LUNs that are not in `images`. Raises MediaError if data is missing or unlisted."""
    known = {_lun_path(directory, lun).stem for lun in images}
    found = (*directory.glob("lun-*.blocks"), *directory.glob("lun-*.blocks.*"))
    unlisted = {path: name for path in sorted(found) if (name := path.name.partition(".")[0]) not in known}
    for path, name in unlisted.items():
        is_deleted = path.suffix != ".blocks" and path.with_name(name + _DELETED).exists()
        if not is_deleted and _has_data(path):
            problem = f"it holds data, but {_DATABASE} does not list this LUN"
            raise MediaError(path, problem, f"Restore {_DATABASE} from a copy, or move this file away.")
    for image in images.values():
        first = _lun_path(directory, image.lun)
        for segment, wanted in segments(first, image.blocks * BLOCK_BYTES):
            file = segment
            if segment == first and not first.exists():
                file = first.with_suffix(_DELETED)  # the array may have been killed before it committed a deletion
            if not file.exists():
                raise _corrupt(segment, f"the data file of LUN {image.lun} is missing")
            if (size := file.stat().st_size) < wanted:
                raise _corrupt(file, f"LUN {image.lun} needs {wanted} bytes, but the file has only {size}")
    return list(unlisted)


def _lun_path(directory: Path, lun: LunId) -> Path:
    return directory / f"lun-{lun}.blocks"


def _has_data(path: Path) -> bool:
    """Return True unless it is certain that no block of a sparse file was ever written."""
    with path.open("rb") as file:
        try:
            os.lseek(file.fileno(), 0, os.SEEK_DATA)
        except OSError as error:
            return error.errno != errno.ENXIO
    return True


def _require_format(path: Path, version: int) -> None:
    if version not in (0, FORMAT):
        problem = f"another version of hvcluster wrote it (format {version}, expected {FORMAT})"
        raise MediaError(path, problem, "Start the version that wrote it, or give the array a new directory.")


def _corrupt(path: Path, problem: str) -> MediaError:
    remedy = (
        "Restore the directory from a copy; or keep the data of its intact files lun-*.blocks with `hvc lun import` in "
        "a lab with another name (docs/how-to/upgrade.md); or start over without its data (`hvc up --fresh`)."
    )
    return MediaError(path, problem, remedy)
