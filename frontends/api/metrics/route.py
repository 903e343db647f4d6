"""Serves /metrics. A scrape uses the cached snapshot and one query to the array, so it puts no load on the nodes."""

import asyncio
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated

from fastapi import APIRouter, Header
from fastapi.responses import Response
from prometheus_client.core import Metric
from prometheus_client.exposition import choose_encoder

from frontends.api.live.monitor import LabMonitor, LiveLab
from frontends.api.metrics import emulator, windows_exporter
from frontends.api.metrics.counters import FactCounters
from orchestrator.observe.documents.json_views import lun_use
from orchestrator.observe.snapshot import Snapshot


@dataclass(frozen=True, slots=True)
class Scrape:
    """The data of one scrape, as a prometheus-client collector. `counted` holds the counters and histograms."""

    snapshot: Snapshot | None = None
    counted: Sequence[Metric] = ()

    def collect(self) -> Iterator[Metric]:
        """Yield all metric families. Call this in a thread: a large cluster has tens of thousands of series."""
        yield emulator.up(self.snapshot is not None)
        if self.snapshot is not None:
            yield from windows_exporter.families(self.snapshot)
            yield from emulator.from_snapshot(self.snapshot)
        yield from self.counted


class Exporter:
    """Keeps the counters of the monitored lab between scrapes."""

    def __init__(self, monitor: LabMonitor) -> None:
        self._monitor = monitor
        self._counted: tuple[LiveLab, FactCounters] | None = None

    async def scrape(self) -> Scrape:
        """Update the counters and return the current data."""
        lab = self._monitor.lab
        if lab is None or lab.snapshot is None:
            return Scrape()
        if self._counted is None or self._counted[0] is not lab:
            self._counted = lab, FactCounters(lab.definition)
        counters, snapshot = self._counted[1], lab.snapshot
        conflicts = await lab.observer.conflicts()
        counters.follow(snapshot.definition)
        counters.read(lab.fact_log, time.time_ns() // 1000)
        uses = {lun: lun_use(snapshot, lun) for lun in conflicts}
        return Scrape(
            snapshot, [*emulator.from_counters(counters, snapshot.definition), *emulator.from_array(conflicts, uses)]
        )


def router(monitor: LabMonitor) -> APIRouter:
    """Return the router for /metrics."""
    api = APIRouter()
    exporter = Exporter(monitor)

    @api.get("/metrics", tags=["records"], response_class=Response)
    async def metrics(accept: Annotated[str, Header()] = "") -> Response:
        """Return Prometheus metrics: the windows_exporter series and the hvcluster-specific ones."""
        encode, media_type = choose_encoder(accept)
        return Response(await asyncio.to_thread(encode, await exporter.scrape()), media_type=media_type)

    return api
