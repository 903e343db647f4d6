"""Loads the credentials with which commands control a lab. All functions raise Failure REFUSED."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from model.errors import Exit, Failure
from runtime.security.credentials import BadCredentials, Credentials


@contextlib.contextmanager
def reporting() -> Iterator[None]:
    """Turn an error in reading or writing credentials into a Failure."""
    try:
        yield
    except BadCredentials as error:
        raise Failure(Exit.REFUSED, error.text, error.remedy) from None
    except OSError as error:
        raise Failure(Exit.REFUSED, f"cannot update the lab's credentials: {error}") from None


def load(folder: Path) -> Credentials:
    """Return the credentials in a folder."""
    with reporting():
        return Credentials(folder)


def current(credentials: Credentials | None) -> Credentials | None:
    """Return `credentials` after reloading them and checking the certificate's dates."""
    if credentials is not None:
        with reporting():
            with contextlib.suppress(BadCredentials):  # the lab was just removed, so no server is left to refuse them
                credentials.reload()
            credentials.check_dates()
    return credentials
