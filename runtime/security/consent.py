"""The resources that the lab's owner has allowed to reach outside the lab, such as to run a command (decision 0080).

Consent is a file next to the cluster definition. It is named after a digest of the resource's name, type and the
properties concerned, so it holds for nothing else. No operation, API route or database entry can create such a file.
It ends when the resource's script changes, or when the owner withdraws it.
"""

import contextlib
import hashlib
import json
import shlex
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.resources import ResourceDefinition
from model.errors import Exit, Failure
from model.formats import canonical_json, upgrades
from model.values import Value, replace
from runtime.process import durable_files

FOLDER: Final = "trusted-resources"
MAX_SCRIPT_BYTES: Final = 16 << 20
"""A larger script is recognized by its change time."""
_REMEDY: Final = "if you accept this, repeat the hvc command with `--trust`, which scripts and the API lack"


class ResourceGrant(Value):
    """The consent to one resource. Its times are nanoseconds since 1970.

    Attributes:
        script_sha256: The script's digest, or "" if it could not be read, as when only the hosts' containers have it.
        script_ns: Without a digest, the script must not have changed since this time.
    """

    given_ns: int
    script_ns: int
    script_sha256: str = ""
    withdrawn: bool = False

    def covers(self, script: Path) -> bool:
        """Return True unless the script has changed. One that is missing cannot run."""
        if not script.exists():
            return True
        if self.script_sha256:
            return _sha256(script) == self.script_sha256
        return max(script.stat().st_ctime_ns, script.lstat().st_ctime_ns) <= self.script_ns


def _digest(resource: ResourceDefinition) -> str:
    return hashlib.sha256(json.dumps([resource.name, resource.type, resource.outside_access()]).encode()).hexdigest()


def _script_of(resource: ResourceDefinition) -> Path | None:
    name = dict(resource.properties).get("script_file")
    return None if name is None else Path(name)


def _sha256(script: Path) -> str:
    with contextlib.suppress(OSError):
        if script.is_file() and (size := script.stat().st_size) <= MAX_SCRIPT_BYTES:
            with script.open("rb") as opened:
                return hashlib.sha256(opened.read(size)).hexdigest()
    return ""


def _load(file: Path) -> ResourceGrant:
    """Read a grant. A damaged one counts as withdrawn. Raises OSError."""
    content = file.read_bytes()
    if not content:  # as before format 15, when consent could not be withdrawn
        return ResourceGrant(given_ns=time.time_ns(), script_ns=file.stat().st_mtime_ns)
    try:
        return upgrades.load(ResourceGrant, content)
    except canonical_json.Malformed:
        return ResourceGrant(given_ns=0, script_ns=0, withdrawn=True)


def _save(file: Path, given: ResourceGrant) -> None:
    durable_files.write(file, canonical_json.dump(given), mode=0o644)
    file.chmod(0o644)  # the containers may run as another user


def grant(lab_folder: Path, resources: Iterable[ResourceDefinition], *, sees_scripts: bool) -> None:
    """Allow resources, with their scripts as they are now. Raises OSError.

    `lab_folder` is the folder of the cluster definition. `sees_scripts` says that this process has the nodes' files.
    """
    folder = lab_folder / FOLDER
    if not folder.exists():
        folder.mkdir()
        folder.chmod(0o755)
    now_ns = time.time_ns()
    for resource in resources:
        if not resource.outside_access():
            continue
        script = _script_of(resource)
        sha256 = _sha256(Path("/", script)) if script and sees_scripts else ""  # local nodes work in the root folder
        _save(folder / _digest(resource), ResourceGrant(given_ns=now_ns, script_ns=now_ns, script_sha256=sha256))


def grant_new(lab_folder: Path, resources: Iterable[ResourceDefinition], *, sees_scripts: bool) -> None:
    """Do as `grant`, but renew no consent that has ended."""
    new = [resource for resource in resources if not (lab_folder / FOLDER / _digest(resource)).exists()]
    grant(lab_folder, new, sees_scripts=sees_scripts)


def grant_files(lab_folder: Path) -> list[Path]:
    return [file for file in (lab_folder / FOLDER).glob("*") if not file.suffix]


def withdraw(lab_folder: Path, *, before_ns: int) -> None:
    """End the consent that was given before a time. Raises OSError."""
    for file in grant_files(lab_folder):
        given = _load(file)
        _save(file, replace(given, withdrawn=given.withdrawn or given.given_ns < before_ns))


class Consent:
    """What one node may run: granted resources, and those of a cluster definition that came without grants."""

    def __init__(self, lab_folder: Path, initial: ClusterDefinition) -> None:
        self._folder = lab_folder / FOLDER
        self._initial: set[str] = set()
        for role in initial.groups:
            self._initial.update(map(_digest, role.resources))

    def problem(self, resource: ResourceDefinition) -> str:
        """Return why a resource must not be started, with the remedy; or "" if it may."""
        reason = self._reason(resource)
        if not reason:
            return ""
        unchanged = f"type={resource.type.lower().replace(' ', '-')}"
        return f"it {reason}; to allow it, run `hvc set resource {shlex.quote(resource.name)} {unchanged} --trust`"

    def refusal(self, resource: ResourceDefinition) -> Failure | None:
        """Return the error for an operation that defines a resource which must not be started."""
        reason = self._reason(resource)
        return Failure(Exit.REFUSED, f"resource {resource.name!r} {reason}", _REMEDY) if reason else None

    def _reason(self, resource: ResourceDefinition) -> str:
        accesses = resource.outside_access()
        if not accesses:
            return ""
        actions = " and ".join(f"{action} {json.dumps(value, ensure_ascii=False)}" for _, action, value in accesses)
        file = self._folder / _digest(resource)
        script = _script_of(resource)
        try:
            if not file.exists():
                return "" if file.name in self._initial else f"{actions}, which the lab's owner has not allowed"
            given = _load(file)
            if script and not given.covers(script):
                return f"{actions}, but the script has changed since it was trusted"
        except OSError as error:
            return f"{actions}, but the consent cannot be checked: {error.strerror}"
        return f"{actions}, but the consent was withdrawn" if given.withdrawn else ""
