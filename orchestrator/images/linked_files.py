"""Refuse disk images that refer to files outside their own folder.

`qemu-img convert` follows backing files, external data files and VMDK extents. An untrusted image could use these
references to copy a private file from this machine into a VM's disk.
"""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure

MAX_CHAIN: Final = 64
"""The longest chain of backing files that is followed."""


def require_inside_folder(qemu_img: str, image: Path, driver: str) -> None:
    """Raise Failure if `image` refers to a file outside its folder tree. `driver` is the image's QEMU format."""
    current = image.absolute()
    folder = current.parent.resolve()
    for _ in range(MAX_CHAIN):
        command = [qemu_img, "info", "--output=json", *(["-f", driver] if driver else []), str(current)]
        done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
        if done.returncode:
            reason = (done.stderr.strip().splitlines() or ["no error message"])[-1]
            raise Failure(Exit.REFUSED, f"qemu-img cannot convert {image}: {reason}", f"`qemu-img check {current}`")
        info = json.loads(done.stdout)
        details = info.get("format-specific", {}).get("data", {})
        backing = info.get("full-backing-filename") or info.get("backing-filename")
        extents = [extent["filename"] for extent in details.get("extents", ())]
        for name in filter(None, [backing, details.get("data-file"), *extents]):
            linked = Path(name)  # QEMU reports absolute paths; anything else is a URL or relative to the current folder
            if linked != image.absolute() and not (linked.is_absolute() and linked.resolve().is_relative_to(folder)):
                remedy = "if you trust the image, merge it first with `qemu-img convert`"
                raise Failure(Exit.REFUSED, f"{image} refers to {name}, which is outside its folder", remedy)
        if not backing:
            return
        current, driver = Path(backing), info.get("backing-filename-format", "")
    raise Failure(Exit.REFUSED, f"{image} has more than {MAX_CHAIN} backing files", "merge it with `qemu-img convert`")
