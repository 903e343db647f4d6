"""Builds the command that starts a heartbeat network: Mosquitto if installed, otherwise the embedded broker.

Both are configured alike: one listener, MQTT 3.1.1, QoS up to 1, the same access rules, no persistence, and packets up
to 64 KiB.
"""

import os
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from runtime.process import ports, python_child
from runtime.security.credentials import OPTION
from runtime.security.mosquitto import options as access_options

from .codec import MAX_PACKET_BYTES
from .core import MAX_UNACKNOWLEDGED

Kind = Literal["auto", "mosquitto", "embedded"]
_SBIN_DIRECTORIES = ("/usr/sbin", "/usr/local/sbin", "/opt/homebrew/sbin")
"""Debian installs mosquitto in /usr/sbin, which is often not on PATH."""


class NoMosquitto(Exception):
    """Mosquitto was requested but is not installed."""


@dataclass(frozen=True, slots=True)
class BrokerCommand:
    """A broker command. If `config` is set, write it to `config_file` before running `argv`.

    If `announces` is true, the broker accepts `--ready-fd`, `--die-with-parent` and similar options. Otherwise use
    `ready.wait_listening` and `parent.tied`.
    """

    kind: Literal["mosquitto", "embedded"]
    argv: tuple[str, ...]
    announces: bool
    config_file: Path | None = None
    config: str | None = None


def find_mosquitto() -> str | None:
    """Return the path of the mosquitto program, or None."""
    return shutil.which("mosquitto") or shutil.which("mosquitto", path=os.pathsep.join(_SBIN_DIRECTORIES))


def command(
    kind: Kind,
    name: str,
    port: int,
    config_file: Path,
    bind: str = ports.LOOPBACK,
    credentials: Path | None = None,
    *,
    secure: bool = False,
) -> BrokerCommand:
    """Return the command for the broker of heartbeat network `name` on `bind:port`. Raises `NoMosquitto`.

    `credentials` is the broker's folder of credentials. Without it, the broker accepts any client.
    """
    mosquitto = None if kind == "embedded" else find_mosquitto()
    if mosquitto is not None:
        argv = (mosquitto, "-c", str(config_file))
        return BrokerCommand(
            "mosquitto", argv, False, config_file, mosquitto_config(port, bind, credentials, secure=secure)
        )
    if kind == "mosquitto":
        raise NoMosquitto("mosquitto is not installed; install it, or set the broker kind to 'embedded' or 'auto'")
    embedded = python_child.command("runtime.broker", "--bind", bind, "--port", str(port), "--name", name)
    return BrokerCommand("embedded", (*embedded, *([OPTION, str(credentials)] if credentials else [])), True)


def mosquitto_config(
    port: int, bind: str, credentials: Path | None = None, *, secure: bool = False, log_connections: bool = True
) -> str:
    """Return a Mosquitto 2.0 configuration that runs as the current user.

    When started by root, Mosquitto would otherwise switch users. That would clear its parent-death signal (see
    `parent`) and prevent it from writing to a private log file.
    """
    lines = (
        f"listener {port} {bind}",
        *(access_options(credentials, secure=secure) if credentials else ["allow_anonymous true"]),
        "persistence false",
        "user root",  # ignored unless root starts it
        "max_qos 1",
        f"max_packet_size {MAX_PACKET_BYTES}",
        f"max_queued_messages {MAX_UNACKNOWLEDGED}",
        "set_tcp_nodelay true",
        "sys_interval 0",
        "log_dest stderr",
        "log_type error",
        "log_type warning",
        "log_type notice",
        "log_type information",
        f"connection_messages {str(log_connections).lower()}",
        "log_timestamp_format %Y-%m-%dT%H:%M:%S",
    )
    return "\n".join(lines) + "\n"
