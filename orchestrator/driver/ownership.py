"""Which lab file a lab belongs to. Another file with the same cluster name is refused, unless it adopts the lab.

A lab that has recorded no file belongs to the first file that starts it without erasing it. A compose project keeps
the same record in a volume (see `launch.project_ownership`).
"""

import json
import os
import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from model.formats import canonical_json, upgrades
from model.values import Value
from runtime.process import durable_files

from .state import LabDir, Unreadable

FILE: Final = "lab-file.json"
_FIRST_FORMAT: Final = 15


class OwningFile(Value):
    """The file that a lab belongs to.

    Attributes:
        path: Its absolute path.
        example: The name of a built-in example, whose path changes with the installation.
        started_in: The working folder of the last `hvc up`.
    """

    path: str
    example: str = ""
    started_in: str = ""

    def __str__(self) -> str:
        return f"the example {self.example}" if self.example else self.path

    def is_file(self, file: Path) -> bool:
        """Return True if `file` leads to this file. A hard link is another file, because folders are copied so."""
        own = Path(os.path.realpath(self.path))
        other = Path(os.path.realpath(file))
        return own.name == other.name and is_same_folder(own.parent, other.parent)

    def is_same(self, other: OwningFile) -> bool:
        if self.example and self.example == other.example:
            return True
        return self.is_file(Path(other.path))


def is_same_folder(one: Path | str, other: Path) -> bool:
    try:
        return os.path.samefile(one, other)
    except OSError:
        return False


def load(folder: Path, remedy: str) -> OwningFile | None:
    """Return the record in a folder, or None if there is none. Raises Unreadable, with `remedy`."""
    try:
        return decode((folder / FILE).read_bytes(), folder, remedy)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Unreadable(folder / FILE, str(error.strerror), remedy) from None


def of_earlier_version(directory: LabDir) -> OwningFile | None:
    """Return the file that a lab from before format 15 has last applied, if it noted a full path that still exists."""
    try:
        if int(directory.format.read_bytes()) >= _FIRST_FORMAT:
            return None
        file = Path(json.loads(directory.applied.read_bytes())["version"]["file"])
    except OSError, ValueError, LookupError, TypeError:
        return None
    if not file.is_absolute() or not os.path.isfile(file):
        return None
    return OwningFile(str(file), example=file.stem if file.match("examples/labs/*") else "")


def decode(data: bytes, folder: Path, remedy: str) -> OwningFile:
    """Return the record that was read from `folder`. Raises Unreadable, with `remedy`."""
    try:
        return upgrades.load(OwningFile, data)
    except canonical_json.Malformed as error:
        raise Unreadable(folder / FILE, f"it is damaged ({error})", remedy) from None


def save(folder: Path, owner: OwningFile) -> None:
    """Replace the record in a folder. Raises OSError."""
    durable_files.write(folder / FILE, canonical_json.dump(owner))


def refusal(lab: str, owner: OwningFile, file: OwningFile, *, separate: str, adopt: str) -> Failure:
    """Return the error for another file than the owner. `separate` says how it gets a lab, and `adopt` is a command."""
    text = f"{lab} belongs to {owner}, not to {file}; nothing was changed"
    if owner.example or os.path.exists(owner.path):
        move = f"or see what moving the lab to this file would change: `{adopt} --dry-run`"
    else:
        move = f"or, if this is that file in a new place, run `{adopt}`"
    return Failure(Exit.REFUSED, text, f"for a separate lab, {separate}; {move}")


def unknown_owner(lab: str, *, separate: str, adopt: str) -> Failure:
    """Return the error for --fresh on a lab that has recorded no file. The arguments are those of `refusal`."""
    text = f"{lab} has not recorded its lab file, so its data may belong to another folder; nothing was changed"
    return Failure(Exit.REFUSED, text, f"to erase it anyway, run `{adopt} --fresh`; for a separate lab, {separate}")


@dataclass(frozen=True, slots=True)
class LabClaim:
    """A file's request to start or edit a local lab. `command` is the `hvc up` that selects the file and the lab."""

    file: OwningFile
    command: tuple[str, ...]
    adopts: bool
    erases: bool = False

    def check(self, directory: LabDir) -> None:
        """Raise Failure (REFUSED) if the lab belongs to another file, or would be erased although it might."""
        if self.adopts or not (directory.has_data or directory.is_started):
            return
        adopt = shlex.join([*self.command, "--adopt"])
        owner = load(directory.path, f"if this is the lab's own file, run `{adopt}`") or of_earlier_version(directory)
        separate = "change `name` in [cluster]"
        if self.file.example:
            separate = f"copy the example with `hvc new examples`, and {separate}"
        if owner is None and self.erases:
            raise unknown_owner(f"lab {directory.name!r}", separate=separate, adopt=adopt)
        if owner is not None and not owner.is_same(self.file):
            raise refusal(f"lab {directory.name!r}", owner, self.file, separate=separate, adopt=adopt)

    def record(self, directory: LabDir) -> None:
        """Make the file the lab's owner. The caller must have held the lab's lock since `check`. Raises OSError."""
        save(directory.path, self.file)
