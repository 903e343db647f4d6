"""Leaves a compose project with the earlier version if its array or all of its nodes cannot start.

The service `definition` sees the array's volume, and checks it before it writes anything. No service can check the
nodes' volumes, because a user could not remove a volume that another container mounts. So `definition` keeps the files
that it replaces, and `ready` puts them back if every node has exited.
"""

import asyncio
import shutil
import time
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from model.formats.version import OTHER_VERSION
from orchestrator.driver import compose, project_record, stored
from orchestrator.driver.driver import Address
from orchestrator.driver.in_container import node_address
from orchestrator.driver.state import Unreadable

from . import container_configs

EARLIER_FILES: Final = "before-upgrade"
"""The folder in the volume `definition` that has the earlier version's files, until a node has started."""
ABSENT_S: Final = 20.0
"""How long no node's container must have run. Docker starts them at the same time as `ready`."""
POLL_S: Final = 0.2
_PROJECT_NAME: Final = "project"


def require_readable_array(project: str, folder: Path = container_configs.ARRAY_FOLDER, *, has_run: bool) -> None:
    """Raise Failure (REFUSED) if the array's volume, which is mounted at `folder`, is damaged or has been emptied."""
    remedy = stored.project_remedy(project)
    database = folder / stored.ARRAY_DATABASE
    try:
        if has_run and not database.exists():
            raise Unreadable(database, "the file is missing, but the lab has data", remedy)
        stored.require_readable_array(folder, remedy)
    except Failure as error:
        raise error.reworded(error.text.replace(f"{folder}/", f"{project}_array-data/"), remedy) from None


def keep_earlier_files(folder: Path, project: str) -> None:
    """Copy the files that an upgrade replaces. Raises OSError."""
    if (folder / EARLIER_FILES).exists():  # the earlier version may have run since an interrupted upgrade
        _discard_earlier_files(folder)
    partial = _empty_scratch(folder)
    (partial / container_configs.FOLDER).mkdir(parents=True)
    for name in _upgraded_files(folder):
        shutil.copy(folder / name, partial / name)
    (partial / _PROJECT_NAME).write_text(project, encoding="utf-8")  # compose files do not give it to `ready`
    partial.rename(folder / EARLIER_FILES)


async def finish(folder: Path, timeout_s: float) -> None:
    """Make an upgrade final once a node runs. If all have exited, undo it and raise Failure (REFUSED)."""
    earlier = folder / EARLIER_FILES
    if not earlier.exists():
        return
    nodes = [node_address(node.name) for node in project_record.load(folder).cluster.nodes]
    if not await _have_exited(nodes, timeout_s):
        _discard_earlier_files(folder)
        return
    files: dict[Path, bytes | None] = dict.fromkeys(folder / name for name in _upgraded_files(folder))
    for name in _upgraded_files(earlier):
        files[folder / name] = (earlier / name).read_bytes()
    project = (earlier / _PROJECT_NAME).read_text(encoding="utf-8")
    stored.undo_upgrade(files)
    _discard_earlier_files(folder)
    logs = f"docker compose -p {project} logs {' '.join(node.host for node in nodes)}"
    text = f"no node has started, so the upgrade was undone; `{logs}` names any damaged file"
    raise Failure(Exit.REFUSED, text, stored.project_remedy(project), code=OTHER_VERSION)


async def _have_exited(nodes: list[Address], timeout_s: float) -> bool:
    """Return True if no node opens its port, and none is still starting."""
    began = last_seen = time.monotonic()
    while not any(await asyncio.gather(*map(compose.accepts, nodes))):
        if any(await asyncio.gather(*map(_has_container, nodes))):
            last_seen = time.monotonic()
        if time.monotonic() - last_seen > ABSENT_S:
            return True
        if last_seen - began > timeout_s:
            break
        await asyncio.sleep(POLL_S)
    return False


async def _has_container(node: Address) -> bool:
    """Return True if a node's name resolves, which Docker does only while the container runs."""
    try:
        await asyncio.get_running_loop().getaddrinfo(node.host, node.port)
    except OSError:
        return False
    return True


def _upgraded_files(folder: Path) -> list[Path]:
    files = (*folder.glob("*.json"), *folder.glob(f"{container_configs.FOLDER}/*.json"), *folder.glob("*.format"))
    return [file.relative_to(folder) for file in files]


def _discard_earlier_files(folder: Path) -> None:
    # A half-deleted copy must not be taken for the earlier state.
    shutil.rmtree((folder / EARLIER_FILES).rename(_empty_scratch(folder)))


def _empty_scratch(folder: Path) -> Path:
    scratch = folder / f"{EARLIER_FILES}.partial"
    shutil.rmtree(scratch, ignore_errors=True)
    return scratch
