"""A lab with a real VM, and access to its guest."""

import contextlib
import os
import pty
import subprocess
import termios
from collections.abc import Iterator

from frontends.cli.cluster.connect import DETACH
from model.errors import Exit
from tests.frontends.cli.preloaded import PROGRAM
from tests.support.lab import Lab
from tests.support.timing import REAL_VM_DETECTION_S, WAIT_S
from tests.support.waiting import until


class GuestLab(Lab):
    """A lab whose first VM counts its boots."""

    detection_s = REAL_VM_DETECTION_S

    def console(self, vm: str = "Guest") -> str:
        return self.ok("connect", vm, "--log")

    def boots(self) -> int:
        return self.console().count("boot ")

    def other_node(self) -> str:
        return "HV-2" if self.healthy()["owner"] == "HV-1" else "HV-1"

    @contextlib.contextmanager
    def attached(self) -> Iterator[int]:
        """Run `hvc connect` on a terminal, and yield the descriptor that types on it."""
        keyboard, terminal = pty.openpty()
        before = termios.tcgetattr(terminal)
        command = [PROGRAM, "connect", "Guest", "--lab", self.name]
        with subprocess.Popen(
            command, stdin=terminal, stdout=terminal, cwd=self.hvc.folder, env=self.hvc.environment
        ) as process:
            try:
                until(lambda: termios.tcgetattr(terminal) != before)
                yield keyboard
                os.write(keyboard, DETACH)
                assert process.wait(WAIT_S) == Exit.OK
                assert termios.tcgetattr(terminal) == before
            finally:
                process.kill()
                os.close(keyboard)
                os.close(terminal)


def expect(keyboard: int, text: bytes) -> None:
    """Read the terminal until it shows `text`."""
    shown = b""
    while text not in shown:
        shown += os.read(keyboard, 4096)
