"""Reads a CHAP secrets file: one `NAME SECRET` line per initiator, and `=NAME SECRET` for the array itself.

Error messages never include a secret.
"""

from pathlib import Path

from .chap import ChapCredentials, Secrets


class BadChapFile(Exception):
    """A CHAP secrets file is unreadable or invalid. The message names the file."""


def load(file: Path) -> Secrets:
    """Return the array's secrets. Blank lines and lines that start with # are ignored. Raises BadChapFile."""
    users: dict[str, str] = {}
    own = ("", "")
    try:
        lines = file.read_text(encoding="utf-8").splitlines()
    except OSError as error:
        raise BadChapFile(f"{file}: {error.strerror}") from None
    except UnicodeDecodeError:
        raise BadChapFile(f"{file} is not UTF-8 text") from None
    for number, line in enumerate(lines, 1):
        name, _, secret = line.strip().partition(" ")
        if not name or name.startswith("#"):
            continue
        if not secret:
            raise BadChapFile(f"{file}, line {number}: expected a name and a secret")
        if name.startswith("="):
            own = (name[1:], secret)
        else:
            users[name] = secret
    return Secrets(users, *own)


def credentials(file: Path) -> ChapCredentials:
    """Return an initiator's credentials, including the array's secret if the file has one. Raises BadChapFile."""
    secrets = load(file)
    if len(secrets.users) != 1:
        raise BadChapFile(f"{file}: expected exactly one initiator secret, found {len(secrets.users)}")
    ((name, secret),) = secrets.users.items()
    return ChapCredentials(name, secret, secrets.own_name, secrets.own_secret)
