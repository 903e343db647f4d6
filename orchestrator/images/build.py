"""Build a bootable disk image from a root file system, without root.

    master boot record | FAT partition: SYSLINUX, kernel, initial RAM disk | ext4 partition: the root file system

Nothing is added to the root file system: init and its scripts (`initrd/`) are in the RAM disk. `fakeroot` keeps the
owners of the files between `tar` and `mke2fs`. A full system has the kernel's modules in a third partition, which
lies before the root partition so that the latter can grow.
"""

import contextlib
import hashlib
import os
import shutil
import struct
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit, Failure
from model.formats.wording import describe_size

from . import capabilities, debian, vhd_file
from .application import Application, is_dockerfile, resolve
from .bootable import APPLICATION_LABEL, SYSTEM_LABEL
from .formats import output_options
from .partitions import BOOT_CODE_BYTES, BOOT_SIGNATURE
from .programs import require_installed, run

MIB: Final = 1 << 20
GIB: Final = 1 << 30
BOOT_START: Final = MIB
ROOT_START: Final = 32 * MIB
"""The offset of an application's root file system on the disk, in bytes."""
MODULES_BYTES: Final = 160 * MIB
MIN_FREE_BYTES: Final = 512 * MIB
"""The space that a disk of the default size leaves for the application."""
KERNEL_OPTIONS: Final = "console=ttyS0 quiet no_timer_check"
"""`no_timer_check` skips a test that makes the kernel panic if its host is too busy."""
_SYSLINUX_CFG: Final = f"""\
SERIAL 0 115200
CONSOLE 0
DEFAULT linux
LABEL linux
  LINUX vmlinuz
  INITRD initrd
  APPEND {KERNEL_OPTIONS}
"""
_PARTITION: Final = struct.Struct("<B3sB3sII")  # active, first CHS, type, last CHS, first block, blocks
_FAT16: Final = 0x0E
_LINUX: Final = 0x83
_NO_CHS: Final = b"\xfe\xff\xff"


def build(source: str, file: Path, given: Application, size: int | None, progress: Callable[[str], None]) -> int:
    """Build the image `file`, whose extension selects the format, and return the size of its disk in bytes.

    The unchanged output of an earlier build is replaced, but only once the new one is complete.

    Args:
        source: A Dockerfile or its folder, a container image, or a root file system as a folder or tar file.
        given: The application of a root file system, or what to change in that of a container.
        size: The size of the disk in bytes. Default: whole GiB, of which at least MIN_FREE_BYTES are free.
        progress: Receives a message before each slow step.

    Raises:
        Failure: A program is missing or has failed, `file` is some other file, or the files do not fit.
    """
    options = output_options(file)
    require_installed()
    with _replacing(file) as unfinished, debian.scratch() as work:
        with _kept_out_of(Path(source), (file, unfinished), work):
            root, application = resolve(source, given, work, progress)
            boot_files = debian.boot_files(progress)
            agent_files = debian.agent_files(progress)
            progress(f"writing {file}")
            disk = work / "disk"
            start = ROOT_START + MODULES_BYTES if application.is_system else ROOT_START
            size = _write_root(disk, root, start, size, work)
            capabilities.copy(root, disk, start, progress)
        if application.is_system:
            _make_ext4(("fakeroot",), debian.modules_folder(boot_files), disk, range(ROOT_START, start))
        _write_boot(disk, boot_files, _initrd(boot_files, agent_files, application, work), work)
        _write_partitions(disk, boot_files, start, SYSTEM_LABEL if application.is_system else APPLICATION_LABEL)
        run(f"write {file}", "qemu-img", "convert", "-f", "raw", *options, disk, unfinished.absolute())
    return size


@contextlib.contextmanager
def _replacing(file: Path) -> Iterator[Path]:
    """Yield a new file that takes the place of `file` if the block succeeds. Raises Failure."""
    # The image's label would not do: an exported disk, or an image that has run elsewhere, has it too, and holds data.
    if os.path.lexists(file) and not _receipt(file).exists():
        text = f"{file} already exists, and is not the unchanged output of an earlier build"
        raise Failure(Exit.REFUSED, text, "choose another name, or delete it")
    unfinished = file.with_name(f".{file.name}.{os.getpid()}.partial")
    with vhd_file.new(unfinished, private=False):
        yield unfinished
        unfinished.replace(file)
    receipt = _receipt(file)
    receipt.parent.mkdir(exist_ok=True)
    receipt.touch()


@contextlib.contextmanager
def _kept_out_of(source: Path, outputs: Sequence[Path], work: Path) -> Iterator[None]:
    """Move outputs out of the source's folder during a block, or each image would contain the one before."""
    folder = source.parent if source.is_file() and is_dockerfile(source) else source
    with contextlib.ExitStack() as stack:
        for number, output in enumerate(outputs):
            if output.exists() and output.resolve().is_relative_to(folder.resolve()):
                moved = shutil.move(output, work / f"output-{number}")
                stack.callback(shutil.move, moved, output)
        yield


def _receipt(file: Path) -> Path:
    """Return the empty file in the cache that says that a build has written `file` as it is now."""
    status = file.lstat()
    identity = (str(file.absolute()), status.st_size, status.st_mtime_ns)
    return debian.cache() / "built" / hashlib.sha256(repr(identity).encode()).hexdigest()


def _write_root(disk: Path, root: Path, start: int, size: int | None, work: Path) -> int:
    """Create the raw file `disk` with the root partition at byte `start`, and return its size."""
    owners = work / "owners"
    if root.is_dir():
        # A folder that root owns has its real owners. Otherwise everything in it is to belong to root.
        tree, fakeroot = root.absolute(), ("fakeroot", *(("--unknown-is-real",) if root.stat().st_uid == 0 else ()))
    else:
        tree, fakeroot = work / "root", ("fakeroot", "-i", str(owners))
        tree.mkdir(mode=0o755)
        unpack = ("tar", "--extract", "--preserve-permissions", "--numeric-owner", "--directory", tree)
        run(f"unpack {root}", "fakeroot", "-s", owners, *unpack, "--file", root.absolute())
        if (tree / "manifest.json").exists() or (tree / "oci-layout").exists():
            remedy = f"run `docker load --input {root}`, and give the name of the image"
            raise Failure(Exit.REFUSED, f"{root} holds the layers of a container image, not its files", remedy)
    used = int(run(f"read {root}", "du", "--summarize", "--block-size=1", f"{tree}/").split()[0])
    needed = start + used * 5 // 4 + 16 * MIB  # with the file system's own tables and journal
    size = -(-(needed + MIN_FREE_BYTES) // GIB) * GIB if size is None else -(-size // MIB) * MIB
    if size < needed:
        text = f"the files need a disk of about {-(-needed // MIB)} MiB, not {describe_size(size)}"
        raise Failure(Exit.USAGE, text, "increase --size, or leave it out")
    disk.touch()
    os.truncate(disk, size)
    _make_ext4(fakeroot, tree, disk, range(start, size))
    return size


def _make_ext4(fakeroot: Sequence[str], tree: Path, disk: Path, place: range) -> None:
    # The guest would otherwise spend its first minutes zeroing inode tables.
    extended = f"offset={place.start},lazy_itable_init=0,root_owner=0:0"
    make = ("mke2fs", "-q", "-F", "-t", "ext4", "-b", "4096", "-E", extended, "-d", tree)
    run("create the file system", *fakeroot, *make, disk, f"{len(place) >> 10}k")


def _initrd(boot_files: Path, agent_files: Path, application: Application, work: Path) -> Path:
    tree = work / "initrd-files"
    shutil.copytree(Path(__file__).with_name("initrd"), tree / "etc", copy_function=shutil.copyfile)
    for folder in ("bin", "lib", "dev", "proc", "sys", "root"):
        (tree / folder).mkdir()
    shutil.copy(boot_files / "busybox", tree / "bin")
    shutil.copytree(agent_files, tree / "agent")
    (tree / "etc/system.sh").chmod(0o755)
    (tree / "init").symlink_to("etc/system.sh" if application.is_system else "bin/busybox")
    modules = debian.modules_in(boot_files)
    for name in debian.load_order(modules, (*debian.VIRTIO_MODULES, *debian.IDE_MODULES)):
        shutil.copy(modules[name], tree / "lib")
    virtio, ide = (
        " ".join(debian.load_order(modules, wanted)) for wanted in (debian.VIRTIO_MODULES, debian.IDE_MODULES)
    )
    settings = f"VIRTIO_MODULES='{virtio}'\nIDE_MODULES='{ide}'\n{application.script()}"
    (tree / "etc/settings.sh").write_text(settings, encoding="utf-8", errors="surrogateescape")
    names = "\n".join(sorted(str(path.relative_to(tree)) for path in tree.rglob("*"))).encode()
    archive = ("cpio", "-o", "-H", "newc", "-R", "0:0")
    initrd = work / "initrd"
    initrd.write_bytes(run("create the RAM disk", boot_files / "busybox", *archive, folder=tree, given=names))
    return initrd


def _write_boot(disk: Path, boot_files: Path, initrd: Path, work: Path) -> None:
    """Write the boot partition."""
    first = BOOT_START // BLOCK_BYTES
    end = ROOT_START // BLOCK_BYTES
    goal, partition, config = "install the boot loader", f"{disk}@@{BOOT_START}", work / "syslinux.cfg"
    config.write_text(_SYSLINUX_CFG, encoding="ascii")
    run(goal, "mformat", "-i", partition, "-T", str(end - first), "-h", "64", "-s", "32", "-H", str(first), "::")
    run(goal, "mcopy", "-i", partition, boot_files / "vmlinuz", initrd, config, "::")
    run(goal, "syslinux", "--install", "--offset", str(BOOT_START), disk)


def _partition(kind: int, start: int, end: int, *, active: bool = False) -> bytes:
    return _PARTITION.pack(0x80 * active, _NO_CHS, kind, _NO_CHS, start // BLOCK_BYTES, (end - start) // BLOCK_BYTES)


def _write_partitions(disk: Path, boot_files: Path, root_start: int, label: bytes) -> None:
    """Write the master boot record, and `label` after it."""
    table = _partition(_FAT16, BOOT_START, ROOT_START, active=True)
    table += _partition(_LINUX, root_start, disk.stat().st_size)
    if root_start > ROOT_START:
        table += _partition(_LINUX, ROOT_START, root_start)
    code = (boot_files / "mbr.bin").read_bytes().ljust(BOOT_CODE_BYTES + 6, b"\0")  # with a blank disk signature
    with disk.open("r+b") as opened:
        opened.write(code + table.ljust(4 * _PARTITION.size, b"\0") + BOOT_SIGNATURE + label)
