"""Find out which firmware boots an image, without converting all of it.

Boot code proves nothing, because Windows also writes it to data disks and to disks for UEFI. The partitions decide.
"""

import os
import re
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.cluster.guest_setup import LOADER_PATH, VIRTIO, GuestSetup
from model.cluster.vocabulary import BLOCK_BYTES
from model.errors import Exit, Failure
from model.values import replace
from runtime.process import qemu

from . import vhd_file
from .formats import DIFFERENCING
from .partitions import BOOT_CODE_BYTES, BOOT_SIGNATURE, DiskPartition, read_partitions

APPLICATION_LABEL: Final = b"hvcluster application\n"
SYSTEM_LABEL: Final = b"hvcluster system\n"
"""`hvc vhd build` writes one of the labels to the second sector, so that a lab knows what the guest supports."""
DEFAULT_LOADER: Final = r"\EFI\BOOT\BOOTX64.EFI"
"""The only loader that UEFI starts without a boot entry. Hyper-V keeps the entries outside the disk."""
LISTING_S: Final = 30.0

_LOADERS: Final = (re.escape(DEFAULT_LOADER), r"\\bootmgfw\.efi", r"\\shimx64\.efi", r"\\grubx64\.efi", r"x64\.efi")
"""The ends of the paths of loaders, best first."""
_CHUNK_BLOCKS: Final = 2048
_ISO_SECTOR_BYTES: Final = 2048
_ISO_DESCRIPTORS: Final = 16 * _ISO_SECTOR_BYTES


@dataclass(frozen=True, slots=True)
class BootPlan:
    """How an image boots: the size of its disk in bytes, the VM's generation, and its setup with any UEFI loader."""

    size: int
    generation: int
    setup: GuestSetup


def plan_boot(file: Path, setup: GuestSetup, generation: int | None = None, iso: Path | None = None) -> BootPlan:
    """Return how a VM boots the image `file`. If the `iso` is bootable, the image need not be.

    Raises Failure if a file is missing or damaged, nothing can boot in the given `generation` or in any, or the guest
    is known not to support `setup`.
    """
    with tempfile.TemporaryDirectory(prefix="hvcluster-") as folder:
        disk = _ImageReader(file, Path(folder, "part"))
        _require_supported(file, disk.read(1, 1), setup)
        partitions = read_partitions(disk.read)
        loader = "" if generation == 1 else _find_loader(disk, partitions)
        bios_problem = _bios_problem(disk, partitions, insists=generation == 1)
    if loader:
        return BootPlan(disk.size, 2, replace(setup, uefi_loader="" if loader.upper() == DEFAULT_LOADER else loader))
    iso_boots = iso is not None and b"EL TORITO" in _iso_descriptors(iso)
    if iso_boots or (generation != 2 and not bios_problem):
        return BootPlan(disk.size, generation or 1, setup)
    has_efi_system = any(partition.is_efi_system for partition in partitions)
    reasons = [] if generation == 2 else [f"for a BIOS (generation 1), it has {bios_problem}"]
    if generation != 1:
        lacks = "x64 loader in its EFI system partition" if has_efi_system else "EFI system partition"
        reasons.append(f"for UEFI (generation 2), it has no {lacks}")
    remedy = "use a system disk, add a bootable ISO, or build an image with `hvc vhd build`"
    if generation == 1 and has_efi_system:
        remedy = "it is a disk for UEFI, so use generation 2"
    elif not bios_problem:
        remedy = "use generation 1"
    raise Failure(Exit.REFUSED, f"the disk in {file} cannot boot: {'; '.join(reasons)}", remedy)


def iso_blocks(file: Path) -> int:
    """Return the size of an ISO in 512-byte blocks. Raises Failure if the file is not one."""
    _iso_descriptors(file)
    return file.stat().st_size // BLOCK_BYTES


def _iso_descriptors(file: Path) -> bytes:
    """Return the first two volume descriptors of an ISO 9660 or UDF file system. Raises Failure."""
    try:
        with file.open("rb") as opened:
            descriptors = os.pread(opened.fileno(), 2 * _ISO_SECTOR_BYTES, _ISO_DESCRIPTORS)
    except OSError as error:
        raise Failure(Exit.NOT_FOUND, f"cannot read the ISO {file}: {error.strerror}", "correct the path") from None
    if descriptors[1:6] not in (b"CD001", b"BEA01") or file.stat().st_size % BLOCK_BYTES:
        raise Failure(Exit.REFUSED, f"{file} is not a complete ISO file", "use the image of a CD or DVD")
    return descriptors


def _require_supported(file: Path, label: bytes, setup: GuestSetup) -> None:
    is_built = label.startswith((APPLICATION_LABEL, SYSTEM_LABEL))
    if setup.environment and not is_built:
        text = f"the guest in {file} would not read its environment"
        raise Failure(Exit.REFUSED, text, "build the image with `hvc vhd build`, or use cloud-init's user data")
    if setup.user_data and label.startswith(APPLICATION_LABEL):
        text = f"the guest in {file} runs one application, and no cloud-init that would read its user data"
        raise Failure(Exit.REFUSED, text, "set its environment instead, or build it with --system")
    for device in (setup.disk_bus, setup.adapter_model):
        if is_built and device != VIRTIO:
            raise Failure(Exit.REFUSED, f"the kernel in {file} has no driver for {device}", "use virtio")


def _bios_problem(disk: _ImageReader, partitions: list[DiskPartition], *, insists: bool) -> str:
    """Return what a disk lacks for a BIOS, or "". If the user `insists`, unknown boot code gets its chance."""
    sector = disk.read(0, 1)
    if not sector.endswith(BOOT_SIGNATURE) or not any(sector[:BOOT_CODE_BYTES]):
        return "no boot sector"
    if not partitions or b"GRUB" in sector:  # GRUB needs no active partition
        return ""
    if any(partition.is_active and any(disk.read(partition.first, 1)) for partition in partitions):
        return ""
    if any(partition.is_efi_system for partition in partitions):
        return "no active partition"
    return "" if insists else "no active partition with a loader (to try its boot code anyway, set generation 1)"


def _find_loader(disk: _ImageReader, partitions: list[DiskPartition]) -> str:
    """Return the path of the best loader in the EFI system partitions, or ""."""
    files = []
    for partition in partitions:
        if partition.is_efi_system:
            files += _list_files(disk.extract(partition.first, partition.blocks))
    for ending in _LOADERS:
        for path in sorted(files):
            if re.search(f"{ending}$", path, re.IGNORECASE) and LOADER_PATH.fullmatch(path):
                return path
    return ""


def _list_files(file_system: Path) -> list[str]:
    """Return the paths in a FAT file system, or none if it is damaged. Raises Failure without mtools."""
    if shutil.which("mdir") is None:
        text = "finding the loader on a disk for UEFI needs mtools"
        raise Failure(Exit.REFUSED, text, "install it with `apt install mtools ovmf`")
    command = ["mdir", "-i", str(file_system), "-/", "-a", "-b", "::"]
    environment = os.environ | {"MTOOLS_SKIP_CHECK": "1"}  # a partition need not consist of whole tracks
    try:
        done = subprocess.run(command, env=environment, capture_output=True, timeout=LISTING_S, check=False)
    except subprocess.TimeoutExpired:
        return []
    return [line.removeprefix("::").replace("/", "\\") for line in done.stdout.decode(errors="replace").splitlines()]


class _ImageReader:
    """Reads parts of the disk in an image, through the temporary file `part`. Every method raises Failure."""

    def __init__(self, file: Path, part: Path) -> None:
        if not file.is_file():
            remedy = "correct the path, or build an image with `hvc vhd build`"
            raise Failure(Exit.NOT_FOUND, f"there is no image file {file}", remedy)
        found = vhd_file.format_of(file)
        if found.kind == DIFFERENCING:
            text = f"{file} is a differencing {found.name} disk, which needs the backing file {found.parent}"
            raise Failure(Exit.REFUSED, text.strip(), found.remedy(file))
        self._file = file
        self._part = part
        self._format = found
        self._tool = None if found.name in ("VHD", "VHDX") else vhd_file.converter(file, found)
        if found.name == "VHDX":
            with vhd_file.opened_vhdx(file) as vhdx:
                if vhdx.logical_sector != BLOCK_BYTES:
                    raise vhd_file.sector_size_refusal(file)
                self.size = vhdx.size
        elif self._tool is None:
            with vhd_file.opened(file) as image:
                self.size = image.blocks * BLOCK_BYTES
        elif found.size is None:
            raise self._unreadable("its header is damaged")
        else:
            self.size = found.size

    def read(self, first: int, blocks: int) -> bytes:
        """Return blocks of the disk. Those beyond its end are zeros."""
        return self.extract(first, blocks).read_bytes().ljust(blocks * BLOCK_BYTES, b"\0")

    def extract(self, first: int, blocks: int) -> Path:
        """Return a file with those of the blocks that the disk has. The next call overwrites it."""
        end = min(first + blocks, self.size // BLOCK_BYTES)
        if end <= first:
            self._part.write_bytes(b"")
        elif self._format.name == "VHDX":
            with vhd_file.opened_vhdx(self._file) as vhdx, self._part.open("wb") as part:
                part.truncate((end - first) * BLOCK_BYTES)
                for offset, data in vhdx.extents(first * BLOCK_BYTES, end * BLOCK_BYTES):
                    part.seek(offset - first * BLOCK_BYTES)
                    part.write(data)
        elif self._tool is None:
            with vhd_file.opened(self._file) as image, self._part.open("wb") as part:
                for block in range(first, end, _CHUNK_BLOCKS):
                    part.write(image.read(block, min(_CHUNK_BLOCKS, end - block)))
        else:
            window = f"driver=raw,offset={first * BLOCK_BYTES},size={(end - first) * BLOCK_BYTES}"
            source = f"file.driver={self._format.driver},file.file.filename={qemu.option(self._file.absolute())}"
            command = [self._tool, "convert", "--image-opts", f"{window},{source}", "-O", "raw", str(self._part)]
            done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
            if done.returncode:
                raise self._unreadable(done.stderr.strip().rpartition("': ")[2])
        return self._part

    def _unreadable(self, reason: str) -> Failure:
        remedy = "copy it again, or convert it to a VHD with the program that created it"
        return Failure(Exit.REFUSED, f"{self._file} cannot be read as {self._format.name}: {reason}", remedy)
