"""`hvc --module node.rhs.services.qemu_program`: run a QEMU guest as a VM's program (driver "qemu").

Exits with status 1 if the guest stops by itself, for example after a refused write. The disk is $HVC_LUN; the VM's
journal is stored on that disk, behind the boot image.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from model.storage.journal import JOURNAL_LBA
from node.rhs.lun import DiskGone, LunDevice
from node.rhs.types import CannotRun
from runtime.process import parent, ready

from .qemu import CannotStart, Hardware, QemuProcess
from .virtual_machine import write_image

EXIT_STOPPED: Final = 1
SHUT_DOWN_S: Final = 10.0


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the guest and return the exit status."""
    parser = argparse.ArgumentParser(prog="hvc --module node.rhs.services.qemu_program", description=__doc__)
    text = f"boot image to write to a blank disk (at most {JOURNAL_LBA} blocks)"
    parser.add_argument("--image", type=Path, metavar="FILE", help=text)
    parser.add_argument("--memory-mb", type=int, default=64, metavar="N", help="(%(default)d)")
    parser.add_argument(
        "--serial-file",
        type=Path,
        metavar="FILE",
        help="write the guest's serial output to FILE.TOKEN (its fencing token)",
    )
    ready.add_arguments(parser)
    parent.add_arguments(parser)
    options = parser.parse_args(arguments)
    parent.tie(options.die_with_parent, options.parent_fd)
    signal.signal(signal.SIGTERM, lambda _number, _frame: sys.exit(0))
    disk = os.environ["HVC_LUN"]
    try:
        if options.image is not None:
            lun = LunDevice(disk)
            try:
                write_image(options.image, lun, JOURNAL_LBA)
            finally:
                lun.close()
        serial = options.serial_file and Path(f"{options.serial_file}.{os.environ['HVC_FENCING_TOKEN']}")
        machine = QemuProcess(os.environ["HVC_VM"], Hardware(disk, options.memory_mb, serial))
    except (CannotRun, CannotStart, DiskGone, OSError) as error:
        print(f"cannot start the guest: {error}", file=sys.stderr)
        return EXIT_STOPPED
    try:
        ready.announce(options.ready_fd, options.ready_file)
        reason = machine.wait_until_stopped()
    except SystemExit:
        machine.shut_down(SHUT_DOWN_S)
        raise
    machine.kill()
    print(f"the guest has stopped: {reason}", file=sys.stderr)
    return EXIT_STOPPED


if __name__ == "__main__":
    sys.exit(main())
