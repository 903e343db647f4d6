"""Identifies the images of a lab file by their contents."""

import contextlib
import errno
import functools
import hashlib
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from model.changes.version import ImageFile, LabVersion
from model.values import replace

CHUNK_BYTES: Final = 1 << 20


def with_digests(version: LabVersion, known: Iterable[ImageFile] = ()) -> LabVersion:
    """Return a version with the digest of each readable image. A file that is still a `known` one is not read."""
    digests = {image.inode_stamp: image.digest for image in known}
    images = {vm: dict(files) for vm, files in version.images.items()}
    for vm in version.lab.real_vms:
        for key, image in version.images.get(vm.name, {}).items():
            file: Path = getattr(vm, key)
            with contextlib.suppress(OSError):  # it matters only if the image must be copied, which reports it
                status = file.stat()
                stamp = f"{image.stamp}-{status.st_ino}-{status.st_ctime_ns}"
                digest = digests.get(stamp) or _digest(file, stamp)
                images[vm.name][key] = replace(image, digest=digest, inode_stamp=stamp)
    return replace(version, images=images)


@functools.lru_cache(maxsize=256)
def _digest(file: Path, _inode_stamp: str) -> str:
    """Hash the size and the chunks that are not zeros, so that holes cost no time and make no difference."""
    if not file.is_file():
        return ""
    size = file.stat().st_size
    digest = hashlib.sha256(size.to_bytes(8))
    with file.open("rb") as stream:
        offset = _next_chunk(stream.fileno(), 0, size)
        while offset < size:
            chunk = os.pread(stream.fileno(), CHUNK_BYTES, offset)
            if chunk != bytes(len(chunk)):
                digest.update(offset.to_bytes(8))
                digest.update(chunk)
            offset = _next_chunk(stream.fileno(), offset + CHUNK_BYTES, size)
    return digest.hexdigest()


def _next_chunk(fd: int, offset: int, size: int) -> int:
    try:
        return os.lseek(fd, offset, os.SEEK_DATA) // CHUNK_BYTES * CHUNK_BYTES
    except OSError as error:
        return size if error.errno == errno.ENXIO else offset
