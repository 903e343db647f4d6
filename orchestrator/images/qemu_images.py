"""Check a disk image before `qemu-img convert` reads it.

That command follows backing files, external data files and VMDK extents. An untrusted image could use these references
to copy a private file from this machine into a VM's disk. It also reads the missing end of a truncated file as zeros.
"""

import json
import subprocess
from pathlib import Path
from typing import Any, Final

from model.errors import Exit, Failure
from model.values import Value

MAX_CHAIN: Final = 64
"""The longest chain of backing files that is followed."""
_CORRUPT: Final = (1, 2)
"""The exit statuses of `qemu-img check` for damage. Others mean leaked clusters, or a format without checks."""


class _ChainedImage(Value):
    """An image in a backing chain. `data_files` has the first byte of the disk that each file holds, and the file."""

    file: Path
    driver: str
    data_files: tuple[tuple[int, Path], ...]

    def file_at(self, position: int) -> Path:
        """Return the file that holds a byte of the disk."""
        return next(file for first, file in reversed(self.data_files) if first <= position)


def require_usable(qemu_img: str, image: Path, driver: str) -> None:
    """Raise Failure if `image` refers to a file outside its folder tree, or is incomplete. `driver` is its format."""
    chain = _backing_chain(qemu_img, image, driver)
    if driver == "raw":
        return
    remedy = "copy it again from its source"
    for link in chain:
        if _run(qemu_img, "check", link.file, link.driver).returncode in _CORRUPT:
            raise Failure(Exit.REFUSED, f"{link.file} is damaged or truncated, says `qemu-img check`", remedy)
    for extent in _query(qemu_img, "map", image.absolute(), driver):
        if not extent["data"] or "offset" not in extent:
            continue
        file = chain[extent["depth"]].file_at(extent["start"])
        if extent["offset"] + extent["length"] > file.stat().st_size:
            raise Failure(Exit.REFUSED, f"{file} is truncated: it ends before its data", remedy)


def _backing_chain(qemu_img: str, image: Path, driver: str) -> list[_ChainedImage]:
    """Return an image and its backing files. Raises Failure if one refers to a file outside the image's folder."""
    current = image.absolute()
    folder = current.parent.resolve()
    chain = []
    for _ in range(MAX_CHAIN):
        info = _query(qemu_img, "info", current, driver)
        details = info.get("format-specific", {}).get("data", {})
        backing = info.get("full-backing-filename") or info.get("backing-filename")
        data_files = _data_files(details)
        for name in filter(None, [backing, *(name for _, name in data_files)]):
            linked = Path(name)  # QEMU reports absolute paths; anything else is a URL or relative to the current folder
            if linked != image.absolute() and not (linked.is_absolute() and linked.resolve().is_relative_to(folder)):
                remedy = "if you trust the image, merge it first with `qemu-img convert`"
                raise Failure(Exit.REFUSED, f"{image} refers to {name}, which is outside its folder", remedy)
        files = tuple((first, Path(name)) for first, name in data_files)
        chain.append(_ChainedImage(current, info["format"], files or ((0, current),)))
        if not backing:
            return chain
        current = Path(backing)
        driver = info.get("backing-filename-format", "")
    raise Failure(Exit.REFUSED, f"{image} has more than {MAX_CHAIN} backing files", "merge it with `qemu-img convert`")


def _data_files(details: dict[str, Any]) -> list[tuple[int, str]]:
    """Return a QCOW2 image's external data file or a VMDK's extents, each with the first byte that it holds."""
    files = [(0, details["data-file"])] if "data-file" in details else []
    first = 0
    for extent in details.get("extents", ()):
        files.append((first, extent["filename"]))
        first += extent["virtual-size"]
    return files


def _query(qemu_img: str, action: str, file: Path, driver: str) -> Any:
    """Return the JSON that a command of qemu-img prints. Raises Failure."""
    done = _run(qemu_img, action, file, driver)
    if done.returncode:
        reason = (done.stderr.strip().splitlines() or ["no error message"])[-1]
        raise Failure(Exit.REFUSED, f"qemu-img cannot convert {file}: {reason}", f"`qemu-img check {file}`")
    return json.loads(done.stdout)


def _run(qemu_img: str, action: str, file: Path, driver: str) -> subprocess.CompletedProcess[str]:
    command = [qemu_img, action, "--output=json", *(["-f", driver] if driver else []), str(file)]
    return subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
