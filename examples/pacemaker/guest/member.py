"""Reboots this guest once it is fenced, and answers the lab's readiness probe.

fence_scsi only removes a guest's key from the disk. The guest would keep its mount and the floating address.
"""

import contextlib
import socket
import subprocess
import threading
import time
from pathlib import Path

# fence_scsi writes the first file before it registers the key, and the second one afterwards.
KEY_FILE = Path("/run/cluster.key")
DEVICES_FILE = Path("/run/cluster.dev")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id").read_text()[:8]
READ_KEYS = ("sg_persist", "--no-inquiry", "--readonly", "--in", "--read-keys", "/dev/sda")
CHECK_S = 2
"""A fenced guest must reboot well within pcmk_delay_base in cib.xml. After a pause, it must do so before it has
rejoined with its old resources, which took about 8 s.
"""


def has_key(key: str) -> bool | None:
    """Return whether the shared disk has a key, or None if the array is unreachable, which is not fencing."""
    keys = subprocess.run(READ_KEYS, capture_output=True, text=True, check=False)
    return key in keys.stdout.split() if keys.returncode == 0 else None


def is_fence_agent_running() -> bool:
    for name in Path("/proc").glob("[0-9]*/comm"):
        with contextlib.suppress(OSError):
            if name.read_text().strip() == "fence_scsi":
                return True
    return False


def wait_until_fenced(registered: threading.Event) -> None:
    while not DEVICES_FILE.exists():
        time.sleep(CHECK_S)
    key = f"0x{KEY_FILE.read_text().strip()}"
    while True:
        time.sleep(CHECK_S)
        if has_key(key):
            registered.set()
            continue
        registered.clear()
        # fence_scsi may remove its own key for a moment, so look again once it is known not to run.
        if not is_fence_agent_running() and has_key(key) is False:
            return


def state(registered: threading.Event) -> str:
    if not registered.is_set():
        return "no key on the shared disk"
    try:
        socket.create_connection(("10.0.2.200", 80), timeout=1).close()
    except OSError:
        return "the service does not reply"
    return f"ready: {socket.gethostname()} (boot {BOOT_ID})"


def answer_probes(registered: threading.Event) -> None:
    with socket.create_server(("", 7000)) as server:
        while True:
            with contextlib.suppress(OSError), server.accept()[0] as connection:
                connection.sendall(f"{state(registered)}\n".encode())


def main() -> None:
    registered = threading.Event()
    threading.Thread(target=answer_probes, args=(registered,), daemon=True).start()
    wait_until_fenced(registered)
    Path("/dev/kmsg").write_text("<2>this guest has been fenced; rebooting\n")
    Path("/proc/sysrq-trigger").write_text("b")  # a clean shutdown would wait for Pacemaker


if __name__ == "__main__":
    main()
