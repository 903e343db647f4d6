"""Stores the owner's consent to resources that reach outside the lab. Only code that has seen --trust may call this."""

import asyncio
import tempfile
from collections.abc import Iterable
from pathlib import Path

from model import operations as op
from model.cluster.resources import ResourceDefinition
from model.errors import Exit, Failure
from orchestrator import trust
from orchestrator.driver import compose_credentials, compose_projects, project_record
from orchestrator.driver.compose import Compose
from orchestrator.driver.driver import Driver
from orchestrator.driver.local import Local
from orchestrator.launch.grants import copy_grants
from orchestrator.observe.observer import Observer
from orchestrator.operate.nested.drivers import LocalNestedDriver
from runtime.security import consent


async def allow_operation(observer: Observer, operation: op.ResourceEdit) -> None:
    """Allow the resources that an operation defines. Raises Failure."""
    snapshot = await observer.poll_all()
    await allow_resources(observer.driver, op.defined_resources(operation, snapshot.definition))


async def allow_resources(driver: Driver, resources: Iterable[ResourceDefinition]) -> None:
    """Allow resources in the cluster of `driver`. Raises Failure."""
    needing = [resource for resource in resources if resource.outside_access()]
    if not needing:
        return
    trust.remembered_since_ns()  # otherwise that time could be later than this consent
    hosts = driver.hosts or driver
    try:
        if isinstance(driver, Local | LocalNestedDriver):
            consent.grant(driver.directory.definition.parent, needing, sees_scripts=True)
        elif isinstance(hosts, Compose) and compose_credentials.inside() is None:
            await asyncio.to_thread(_grant_in_project, hosts.project, needing)
        else:
            consent.grant(project_record.DEFINITION.parent, needing, sees_scripts=False)
    except OSError as error:
        remedy = "" if isinstance(driver, Local | LocalNestedDriver) else "run the command outside the containers"
        raise Failure(Exit.REFUSED, f"the consent cannot be stored: {error}", remedy) from None


def _grant_in_project(project: str, resources: Iterable[ResourceDefinition]) -> None:
    container, _ = compose_projects.definition_container(project)
    with tempfile.TemporaryDirectory(prefix="hvc-consent-") as folder:
        consent.grant(Path(folder), resources, sees_scripts=False)
        copy_grants(Path(folder), container)
