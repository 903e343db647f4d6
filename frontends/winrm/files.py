"""The owner-only folder of a lab's WinRM service: its password, its certificate and the record of its ports."""

import secrets
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from model.formats import canonical_json
from model.values import Value
from orchestrator.driver.state import LabDir
from runtime.process import durable_files
from runtime.process.process_table import start_time

USER: Final = "Administrator"
_PASSWORD_BYTES: Final = 24


class Endpoints(Value):
    """The port of each node, and the process that serves them."""

    ports: tuple[tuple[str, int], ...]
    https: bool
    pid: int = 0
    started: int = 0

    @property
    def are_served(self) -> bool:
        """Whether the process is still running."""
        return self.started != 0 and start_time(self.pid) == self.started


class WinrmFiles:
    """The files in `folder`, and the nodes' `drives`, which are in it by default. Methods raise OSError."""

    def __init__(self, folder: Path, drives: Path | None = None) -> None:
        self.folder = folder
        self.password_file = folder / "password"
        self.users_file = folder / "ntlm-users"
        self.ca_file = folder / "ca.pem"
        self.key_file = folder / "server.pem"
        self.drives = drives or folder / "drives"
        self._record = folder / "endpoints.json"

    @classmethod
    def of(cls, lab: LabDir) -> WinrmFiles:
        """Return the files of a local lab."""
        return cls(lab.path / "winrm", lab.drives)

    def password(self) -> str:
        """Return the password, which is generated on first use. Raises Failure if its file is damaged."""
        self.folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        if not self.password_file.exists():
            durable_files.write_text(self.password_file, secrets.token_hex(_PASSWORD_BYTES))
        password = self.password_file.read_text(encoding="ascii", errors="replace").strip()
        if len(password) < _PASSWORD_BYTES or not password.isalnum():
            remedy = "delete that file; the next start generates a new password"
            raise Failure(Exit.REFUSED, f"{self.password_file} does not contain a generated password", remedy)
        return password

    def endpoints(self) -> Endpoints | None:
        """Return the record of the current or last run, or None if there is no readable one."""
        try:
            return canonical_json.load(Endpoints, self._record.read_bytes())
        except FileNotFoundError, canonical_json.Malformed:  # every start writes a new record
            return None

    def save(self, endpoints: Endpoints) -> None:
        """Replace the record."""
        durable_files.write(self._record, canonical_json.dump(endpoints), power_loss_safe=False)
