"""The readiness probe of a VM with an image: its keys in the lab file, and the value that they describe.

The kinds are those of Kubernetes' readiness probes. Unlike there, a TCP probe needs a reply, because the switch accepts
a connection even if the guest is dead.
"""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from model.formats.toml_reader import Key, Schema, Table
from model.values import Value


class ReadinessProbe(Value):
    """A request that shows whether a guest's application serves clients. `READINESS_KEYS` describes the fields.

    `folder` is the working directory of `command`.
    """

    port: int
    http: str = ""
    send: str = ""
    expect: str = ""
    command: tuple[str, ...] = ()
    timeout_s: float = 3.0
    boot_s: float = 300.0
    folder: str = ""

    def table(self) -> dict[str, Any]:
        """Return the probe as a table of the lab file, without default values."""
        values = {name: getattr(self, name) for name in READINESS_KEYS}
        changed = {name: value for name, value in values.items() if value != READINESS_KEYS[name].default}
        return changed | ({"command": list(self.command)} if self.command else {})


_DEFAULT: Final = ReadinessProbe(port=0)
READINESS_KEYS: Final[Schema] = {
    "port": Key(int, None, "One of the VM's `ports`.", (1, 65535), default_text="the first of `ports`"),
    "http": Key(
        str,
        "",
        "Send a GET request for this path. The status must be from 200 to 399.",
        pattern=(re.compile(r"/[!-~]*"), "a path that starts with / and has no spaces"),
    ),
    "send": Key(str, "", "For a TCP probe, the text to send. Omit it if the server speaks first."),
    "expect": Key(str, "", "Text that the first 64 KiB of the TCP or HTTP reply must contain."),
    "command": Key(
        str,
        (),
        (
            "A program and its arguments, which must exit with status 0. It runs on this machine, in the lab file's "
            "folder. `{host}` and `{port}` stand for the address at which clients reach `port`."
        ),
        many=True,
    ),
    "timeout_s": Key(float, _DEFAULT.timeout_s, "The real seconds that one attempt may take.", (0.1, 20)),
    "boot_s": Key(
        float,
        _DEFAULT.boot_s,
        "The real seconds that the guest may need to boot. `hvc up`, `wait` and `run` wait this much longer.",
        (0, 3600),
    ),
}


def read_probe(vm: Table, ports: Sequence[int]) -> ReadinessProbe | None:
    """Return the probe of a [[vm]] table whose guest has `ports`, or None if it has none."""
    if "readiness" not in vm:
        return None
    table = vm.table("readiness")
    values = {name: table.get(name) for name in READINESS_KEYS}
    if not ports:
        vm.error("readiness", "a readiness probe needs a port of the guest", "list the application's port in ports")
        return None
    values["port"] = values["port"] or ports[0]
    if values["port"] not in ports:
        table.error("port", f"clients cannot reach port {values['port']}", "add it to the VM's ports")
    for first, second in (("command", "http"), ("command", "send"), ("command", "expect"), ("http", "send")):
        if first in table and second in table:
            table.error(second, f"{first} and {second} cannot be combined", "keep only one of them")
    for name in ("http", "command"):
        if table.values.get(name) in ("", []):
            table.error(name, f"{name} is empty", "give it a value, or remove it for a TCP probe")
    folder = str(Path(vm.report.file).parent.resolve()) if values["command"] else ""
    return ReadinessProbe(**values, folder=folder)
