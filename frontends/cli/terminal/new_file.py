"""Write a generated file without replacing one by accident."""

from pathlib import Path

from model.errors import Exit, Failure


def write_new(file: Path, text: str, *, force: bool) -> None:
    """Write a file. Raises Failure if it exists and `force` is not set."""
    try:
        with file.open("w" if force else "x", encoding="utf-8", newline="\n") as output:
            output.write(text)
    except FileExistsError:
        raise Failure(Exit.REFUSED, f"{file} exists", "choose another name, or replace it with --force") from None


def write_private(file: Path, text: str) -> None:
    """Write a file that only its owner can read, because it may have a guest's passwords. Raises OSError."""
    file.touch(0o600)
    if file.is_file():  # and not a device, such as a terminal
        file.chmod(0o600)
    file.write_text(text, encoding="utf-8", newline="\n")
