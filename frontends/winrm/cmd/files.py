"""The internal commands that act on files. Each takes one file and the given switches, and raises OSError."""

import shutil
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final


@dataclass(frozen=True, slots=True)
class FileCommand:
    """`switches` lists the accepted combinations, each as sorted letters."""

    run: Callable[[Path, str, BinaryIO], None]
    switches: Collection[str] = ("",)


def _type(path: Path, switches: str, output: BinaryIO) -> None:
    with path.open("rb") as file:
        shutil.copyfileobj(file, output)


def _make_directory(path: Path, switches: str, output: BinaryIO) -> None:
    path.mkdir(parents=True)


def _delete(path: Path, switches: str, output: BinaryIO) -> None:
    path.unlink(missing_ok=True)


def _remove_directory(path: Path, switches: str, output: BinaryIO) -> None:
    if "s" in switches:
        shutil.rmtree(path)
    else:
        path.rmdir()


COMMANDS: Final = {
    "type": FileCommand(_type),
    **dict.fromkeys(("md", "mkdir"), FileCommand(_make_directory)),
    **dict.fromkeys(("del", "erase"), FileCommand(_delete, ("", "f", "q", "fq"))),
    **dict.fromkeys(("rd", "rmdir"), FileCommand(_remove_directory, ("", "q", "qs"))),
}


def describe(error: OSError) -> str:
    """Return the message that Windows gives for an error."""
    match error:
        case FileNotFoundError() if error.filename and Path(error.filename).parent.is_dir():
            return "The system cannot find the file specified."
        case FileNotFoundError() | NotADirectoryError():
            return "The system cannot find the path specified."
        case FileExistsError():
            return "A subdirectory or file already exists."
        case IsADirectoryError() | PermissionError():
            return "Access is denied."
        case _:
            return f"{error.strerror or error}."
