"""Finds the token and the CA of an API. Each running server keeps them in a file that only its owner can read."""

import contextlib
import json
import os
import subprocess
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

_LOCAL: Final = ("localhost", "127.0.0.1")
_DOCKER_TIMEOUT_S: Final = 30.0


@dataclass(frozen=True, slots=True)
class Server:
    """An API's base URL, its token, and the PEM certificate of its CA ("" for the system's)."""

    api: str
    token: str = field(default="", repr=False)
    ca: str = field(default="", repr=False)

    @classmethod
    def parse(cls, record: str | bytes) -> Server:
        """Return the server that a record describes. Raises ValueError or KeyError."""
        values = json.loads(record)
        return cls(f"{values['url']}api/v1", values["token"], values["ca"])


def find(address: str, token: str | None = None) -> Server:
    """Return the server at `address`, which may be a login link.

    The token is the first of: `token`, the one in the link, HVC_TOKEN, and that of your own console at this address.
    HVC_CA_FILE names the CA of a console on another machine. Raises OSError if that file cannot be read.
    """
    base, _, linked = address.partition("#")
    api = base.rstrip("/").removesuffix("/login").removesuffix("/api/v1") + "/api/v1"
    server = _own(api) or _in_container(api) or Server(api)
    ca_file = os.environ.get("HVC_CA_FILE")
    ca = Path(ca_file).read_text(encoding="ascii") if ca_file else server.ca
    return replace(server, token=token or linked or os.environ.get("HVC_TOKEN") or server.token, ca=ca)


def _own(api: str) -> Server | None:
    base = os.environ.get("XDG_STATE_HOME", "")
    folder = (Path(base) if os.path.isabs(base) else Path.home() / ".local" / "state") / "hvcluster-consoles"
    with contextlib.suppress(OSError, ValueError, KeyError):
        parts = urlsplit(api)
        record = (folder / f"{parts.port}.json").read_bytes()
        os.kill(json.loads(record)["pid"], 0)  # anyone may now have the port of a killed server
        server = Server.parse(record)
        if parts.hostname in (*_LOCAL, urlsplit(server.api).hostname):
            return replace(server, api=f"https://{parts.netloc}/api/v1") if server.ca else server
    return None


def _in_container(api: str) -> Server | None:
    """Read the record of the compose project's console that publishes this port, if Docker is available."""

    def docker(*arguments: str) -> str:
        command = ["docker", *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=_DOCKER_TIMEOUT_S, check=True).stdout

    with contextlib.suppress(OSError, ValueError, KeyError, subprocess.SubprocessError):
        parts = urlsplit(api)
        if parts.hostname not in _LOCAL:
            return None
        consoles = docker("ps", "--filter=label=com.docker.compose.service=console", "--format={{.ID}} {{.Ports}}")
        for line in consoles.splitlines():
            if f"127.0.0.1:{parts.port}->" in line:
                read = f'cat "$XDG_STATE_HOME/hvcluster-consoles/{parts.port}.json"'
                return Server.parse(docker("exec", line.split()[0], "sh", "-c", read))
    return None
