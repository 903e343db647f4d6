"""Boot an image in QEMU alone, from a local file and without a lab."""

from pathlib import Path

from runtime.process import qemu


def command(disk: Path, disk_format: str, memory_mb: int, accelerator: str) -> list[str]:
    """Return the command line of a machine with a virtio disk, whose serial console is on standard output."""
    return [
        *qemu.machine(accelerator),
        *("-m", str(memory_mb), "-serial", "stdio", "-device", "virtio-rng-pci"),
        *("-drive", f"file={qemu.option(disk)},format={disk_format},if=virtio"),
    ]
