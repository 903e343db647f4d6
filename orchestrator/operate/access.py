"""Renew a running lab's certificates, and withdraw or restore a node's access. No process is restarted.

`hvc --module orchestrator.operate.access ROOT CHANGE [NAME]` applies a change where the credentials are stored: in a
container of a compose project, or for the switch of a local lab, which renews certificates that are due.
"""

import asyncio
import enum
import signal
import sys
from pathlib import Path

from model.errors import Exit, Failure
from orchestrator.driver import compose_credentials, compose_projects, owner, processes
from orchestrator.driver.compose import Compose, docker
from orchestrator.driver.driver import Driver
from orchestrator.driver.state import LabDir, ProcessRole
from orchestrator.observe.observer import Observer
from runtime.security.authority import Authority, node_name

from .done import OperationResult


class AccessChange(enum.Enum):
    """A change to a lab's credentials."""

    RENEW = "renew"
    RENEW_DUE = "renew-due"
    REVOKE = "revoke"
    RESTORE = "restore"


def is_secure(driver: Driver) -> bool:
    """Return True if the lab uses mutual TLS."""
    return driver.credentials is not None and driver.credentials.identity.secure


def can_change(driver: Driver) -> bool:
    """Return False if the lab's CA is out of reach, as it is in the containers of a swarm stack."""
    credentials = driver.credentials
    return isinstance(driver, Compose) or (credentials is not None and _has_authority(credentials.folder.parent))


def _has_authority(root: Path) -> bool:
    with owner.reporting():
        return Authority(root).roster() is not None


async def renew(observer: Observer) -> OperationResult:
    """Replace every certificate of a secure lab. Open connections continue, and no VM fails over."""
    if not is_secure(observer.driver):
        raise Failure(Exit.REFUSED, "this lab has no certificates", "start it with `hvc up --secure`")
    await change(observer.driver, AccessChange.RENEW)
    return OperationResult("all certificates are renewed; new connections use them within two seconds")


async def change(driver: Driver, what: AccessChange, node: str = "") -> None:
    """Apply a change to a secure lab. `node` is the name of the node to revoke or restore. Raises Failure."""
    assert driver.credentials is not None, "the caller must check that the lab is secure"
    root = driver.credentials.folder.parent
    if _has_authority(root):
        await asyncio.to_thread(apply, root, what, node)
        return
    issuer = compose_projects.definition_container(driver.project) if isinstance(driver, Compose) else None
    if issuer is None:
        raise Failure(Exit.REFUSED, "the lab's CA is not on this machine", "use `hvc security issue` where it is")
    container, image = issuer
    command = ("hvc", "--module", __name__, compose_credentials.ROOT, what.value, node)
    await docker("run", "--rm", "--network=none", "--cap-drop=ALL", f"--volumes-from={container}", image, *command)


def apply(root: Path, what: AccessChange, node: str = "") -> None:
    """Change the credentials below `root`. Raises Failure."""
    authority = Authority(root)
    with owner.reporting():
        if what in (AccessChange.REVOKE, AccessChange.RESTORE):
            authority.set_revoked(node_name(node), revoked=what is AccessChange.REVOKE)
        elif not authority.renew(only_due=what is AccessChange.RENEW_DUE):
            return
    reload_brokers(LabDir(root.parent))


def reload_brokers(directory: LabDir) -> None:
    """Make the brokers of a local lab apply changed credentials. In containers, they do so by themselves."""
    runtime = directory.load()
    for bus in () if runtime is None else runtime.of_role(ProcessRole.BUS):
        if runtime is not None and not bus.spec.announces:  # our own processes notice a change, but Mosquitto does not
            processes.send(bus, runtime.boot, signal.SIGHUP)


if __name__ == "__main__":
    try:
        apply(Path(sys.argv[1]), AccessChange(sys.argv[2]), *sys.argv[3:])
    except Failure as error:
        sys.exit(error.text)
