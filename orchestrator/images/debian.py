"""Download Debian's packages without root, and keep the parts that every image needs to boot."""

import contextlib
import os
import re
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from .programs import run

SUITE: Final = "bookworm"
VIRTIO_MODULES: Final = ("virtio_pci", "virtio_blk", "virtio_net", "virtio_console", "button", "evdev", "qemu_fw_cfg")
IDE_MODULES: Final = ("ata_piix", "sd_mod")
_LOADER: Final = "lib/x86_64-linux-gnu/ld-linux-x86-64.so.2"
_DEPENDS: Final = re.compile(rb"\0depends=([\w,-]*)\0")


def cache() -> Path:
    """Return the folder for downloads and finished images: $XDG_CACHE_HOME/hvcluster, by default in ~/.cache."""
    base = os.environ.get("XDG_CACHE_HOME", "")
    return (Path(base) if os.path.isabs(base) else Path.home() / ".cache") / "hvcluster"


@contextlib.contextmanager
def scratch() -> Iterator[Path]:
    """Yield a temporary folder in the cache, from which a result can be renamed into place. /tmp may be too small."""
    cache().mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="building-", dir=cache()) as folder:
        yield Path(folder)


def extract(packages: Sequence[str], tree: Path) -> None:
    """Unpack packages and their dependencies into the new folder `tree`, running none of their code. Raises Failure."""
    options = ("--mode=chrootless", "--variant=extract", "--architectures=amd64", f"--include={','.join(packages)}")
    run(f"download Debian's {', '.join(packages)}", "mmdebstrap", *options, SUITE, tree)


def boot_files(progress: Callable[[str], None]) -> Path:
    """Return a folder with vmlinuz, lib/modules, busybox and mbr.bin, which is downloaded once. Raises Failure."""
    kept = cache() / f"kernel-{SUITE}"
    if kept.is_dir():
        return kept
    progress(f"downloading Debian's kernel and BusyBox to {kept}")
    with scratch() as work:
        tree, files = work / "tree", work / "files"
        extract(("linux-image-cloud-amd64", "busybox-static", "syslinux-common"), tree)
        files.mkdir()
        shutil.copy(max(tree.glob("boot/vmlinuz-*")), files / "vmlinuz")
        shutil.copy(tree / "bin/busybox", files)
        shutil.copy(tree / "usr/lib/syslinux/mbr/mbr.bin", files)
        _index_modules(tree)
        (files / "lib").mkdir()
        (tree / "lib/modules").rename(files / "lib/modules")
        if not kept.is_dir():  # another build may have been faster
            files.rename(kept)
    return kept


def agent_files(progress: Callable[[str], None]) -> Path:
    """Return a folder with QEMU's guest agent, its libraries and their loader, downloaded once. Raises Failure."""
    kept = cache() / f"agent-{SUITE}"
    if kept.is_dir():
        return kept
    progress(f"downloading Debian's QEMU guest agent to {kept}")
    with scratch() as work:
        tree, files = work / "tree", work / "files"
        extract(("qemu-guest-agent",), tree)
        files.mkdir()
        agent = tree / "usr/sbin/qemu-ga"
        listing = run("list the guest agent's libraries", *_loader(tree), "--list", agent).decode()
        for file in (agent, tree / _LOADER, *re.findall(r" => (.+) \(0x", listing)):
            shutil.copy(file, files)
        if not kept.is_dir():  # another build may have been faster
            files.rename(kept)
    return kept


def _loader(tree: Path) -> tuple[str | Path, ...]:
    """Return the start of a command that runs a program of `tree` with that tree's libraries."""
    return tree / _LOADER, "--library-path", f"{tree}/lib/x86_64-linux-gnu:{tree}/usr/lib/x86_64-linux-gnu"


def _index_modules(tree: Path) -> None:
    """Write the index that `modprobe` needs, with the `depmod` that came with the kernel."""
    loader = (*_loader(tree), "--argv0", "depmod")
    run("index the kernel's modules", *loader, tree / "bin/kmod", "--basedir", tree, modules_folder(tree).name)


def modules_folder(tree: Path) -> Path:
    """Return the folder of the kernel's modules below `tree`. Its name is the kernel's release."""
    return max(tree.glob("lib/modules/*"))


def modules_in(folder: Path) -> dict[str, Path]:
    """Return the kernel modules in and below a folder, by name."""
    return {file.stem: file for file in folder.rglob("*.ko")}


def load_order(modules: dict[str, Path], names: Sequence[str]) -> list[str]:
    """Return the named modules, each preceded by those that it depends on."""
    order: list[str] = []
    for name in names:
        found = _DEPENDS.search(modules[name].read_bytes())
        needs = found[1].decode().split(",") if found and found[1] else []
        order += [*load_order(modules, needs), name]
    return list(dict.fromkeys(order))
