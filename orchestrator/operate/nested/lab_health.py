"""The health of a whole lab, which includes that of its guest clusters."""

import asyncio
import contextlib
import itertools
import re
import shlex
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.errors import Exit, Failure, find
from model.status import health
from model.values import replace
from orchestrator.driver.driver import Driver
from orchestrator.driver.known_layout import find_listed
from orchestrator.driver.local import Local
from orchestrator.driver.state import ProcessState
from orchestrator.observe.documents import json_models, json_views
from orchestrator.observe.observer import Observer, refresh_layout
from orchestrator.observe.obstacles import to_health
from orchestrator.observe.snapshot import Snapshot

MAX_REASONS: Final = 3


async def lab_snapshot(observer: Observer) -> Snapshot:
    """Return `observer.snapshot()` with the problems of the lab's guest clusters. Raises Failure."""
    drivers = guest_clusters(observer.driver)
    hosts, *nested = await asyncio.gather(observer.snapshot(), *map(_snapshot_of, drivers))
    return with_nested(hosts, list(zip(drivers, nested, strict=True)))


async def lab_status(driver: Driver, snapshot: Snapshot) -> json_models.Status:
    """Return the document of `hvc status --json` for a snapshot that has the guest clusters. Raises Failure."""
    summaries = []
    for nested, seen in zip(guest_clusters(driver), snapshot.nested, strict=False):
        await refresh_layout(nested)  # a role that was added has an address too
        summaries.append(json_views.cluster_summary(seen, await nested.addresses()))
    return json_views.as_json(snapshot, await driver.addresses(), summaries)


def with_nested(hosts: Snapshot, nested: Sequence[tuple[Driver, Snapshot]]) -> Snapshot:
    """Return the hosts' snapshot with those of its guest clusters, and a problem for each that is not healthy."""
    found = []
    for driver, snapshot in nested:
        problems = health.problems(snapshot.lab_state())
        if not problems:
            continue
        with_remedy = to_health(snapshot, 0.0)
        texts = dict.fromkeys(with_remedy.get(problem.subject, problem.text) for problem in problems)
        reasons = health.summarize(list(texts), MAX_REASONS)
        subject = f"guest cluster {snapshot.definition.name}"
        text = f"{subject} is {snapshot.verdict().value}: {reasons} (see `hvc status`)"
        found.append(health.HealthProblem(subject, for_guest_cluster(text, driver)))
    return replace(hosts, nested_problems=tuple(found), nested=tuple(snapshot for _, snapshot in nested))


async def until_lab_healthy(observer: Observer, timeout_s: float) -> Snapshot:
    """Wait until the hosts and then the guest clusters are healthy. Raises Failure as `Observer.until` does."""
    since_s = time.monotonic()
    snapshot = await observer.until_healthy(timeout_s)
    healthy = []
    for driver in guest_clusters(observer.driver):
        async with observing_nested(driver) as nested:
            healthy.append(await nested.until_healthy(timeout_s, since_s=since_s))
    return replace(snapshot, nested=tuple(healthy))


@contextlib.asynccontextmanager
async def observing_nested(driver: Driver) -> AsyncIterator[Observer]:
    """Observe a guest cluster for a command that has selected its hosts. A Failure then names that cluster."""
    try:
        async with Observer(driver) as nested:
            yield nested
    except Failure as error:
        text = f"guest cluster {driver.definition.name}: {for_guest_cluster(error.text, driver)}"
        with contextlib.suppress(Failure):  # the whole lab may have been stopped
            for host in () if driver.hosts is None else await driver.hosts.members():
                if host.node and host.state is not ProcessState.RUNNING:
                    text += f"; the host {host.name} is {host.condition}"
        raise error.reworded(text, for_guest_cluster(error.remedy, driver)) from None


async def find_in_lab(
    driver: Driver, what: str, name: str, names_in: Callable[[ClusterDefinition], Iterable[str]]
) -> tuple[Driver, str]:
    """Return the cluster that has an object, and its exact name. `name` may be CLUSTER/NAME.

    Without a cluster, the name of a guest node means its VM.

    Raises:
        NOT_FOUND: No cluster has it.
        UNREACHABLE: A cluster without quorum may have it.
        USAGE: Several clusters have a VM or role of that name.
    """
    clusters = {cluster.initial_definition.name: cluster for cluster in (driver, *guest_clusters(driver))}
    if "/" in name and len(clusters) > 1:
        chosen, _, name = name.partition("/")
        chosen = find("cluster", chosen, clusters)
        clusters = {chosen: clusters[chosen]}
    await asyncio.gather(*(refresh_layout(cluster) for cluster in clusters.values() if cluster is not driver))
    known = {title: list(names_in(cluster.definition)) for title, cluster in clusters.items()}
    is_complete = all(cluster.known_layout.is_complete for cluster in clusters.values())
    exact = find_listed(what, name, dict.fromkeys(itertools.chain(*known.values())), is_complete=is_complete)
    having = [title for title, names in known.items() if exact.lower() in map(str.lower, names)]
    with_group = [title for title in having if _has_group(clusters[title].definition, exact)]
    if len(with_group) > 1:
        choices = " or ".join(f"{title}/{exact}" for title in with_group)
        raise Failure(Exit.USAGE, f"several clusters have {exact}", f"write {choices}")
    return clusters[having[0]], find(what, exact, known[having[0]])


def _has_group(cluster: ClusterDefinition, name: str) -> bool:
    return any(group.name.lower() == name.lower() for group in cluster.groups)


def for_guest_cluster(text: str, nested: Driver) -> str:
    """Add `--lab` to the commands in a message about a guest cluster, which would otherwise act on its hosts."""
    name = nested.initial_definition.name
    if isinstance(nested.hosts, Local):  # another lab may have a guest cluster of the same name
        name = f"{nested.hosts.directory.name}/{name}"
    return re.sub(r"`(hvc (?!up\b|[^`]* --lab )[^`]*)`", lambda found: f"`{found[1]} --lab {shlex.quote(name)}`", text)


def guest_clusters(driver: Driver) -> Sequence[Driver]:
    """Return the drivers of a lab's guest clusters. Raises Failure."""
    if isinstance(driver, Local) and not driver.directory.nested_dirs():
        return ()
    from .drivers import nested_drivers  # loads every driver and operation, which would slow down `hvc status`

    return nested_drivers(driver)


async def _snapshot_of(driver: Driver) -> Snapshot:
    async with Observer(driver) as observer:
        return await observer.snapshot()
