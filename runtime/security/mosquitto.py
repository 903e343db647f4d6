"""Translates the access table into Mosquitto's password file, ACL file and listener options."""

import base64
import hashlib
from pathlib import Path
from typing import Final

from . import access
from .credentials import CA_FILE, CERTIFICATE_FILE, Identity, derive

ACL_FILE: Final = "mosquitto.acl"
PASSWORD_FILE: Final = "mosquitto.passwords"
_ITERATIONS: Final = 101
"""The default of mosquitto_passwd. The password is random, so more iterations would add nothing."""


def options(folder: Path, *, secure: bool) -> tuple[str, ...]:
    """Return the configuration lines that follow `listener`. `folder` holds the broker's credentials."""
    common = ("allow_anonymous false", f"acl_file {folder / ACL_FILE}")
    if not secure:
        return (*common, f"password_file {folder / PASSWORD_FILE}")
    return (
        *common,
        f"cafile {folder / CA_FILE}",
        f"certfile {folder / CERTIFICATE_FILE}",
        f"keyfile {folder / CERTIFICATE_FILE}",
        "require_certificate true",
        "use_identity_as_username true",
        "use_username_as_clientid true",  # otherwise a node could take over the session of another
    )


def files(identity: Identity) -> dict[str, str]:
    """Return the content of the files that `options` refers to, by name."""
    users = {member.name: member for member in identity.members} if identity.secure else {access.MQTT_USER: None}
    lines = []
    for name, principal in users.items():
        topics = access.topics_of(principal)
        lines += [f"user {name}", *(f"topic write {topic}" for topic in topics.publish)]
        lines += [f"topic read {topic}" for topic in topics.read]
    found = {ACL_FILE: "\n".join(lines) + "\n"}
    if not identity.secure:
        found[PASSWORD_FILE] = f"{access.MQTT_USER}:{_hash(dict(identity.keys)['token'])}\n"
    return found


def _hash(password: str) -> str:
    salt = bytes.fromhex(derive(password, "salt"))[:12]
    digest = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, _ITERATIONS)
    return f"$7${_ITERATIONS}${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}"
