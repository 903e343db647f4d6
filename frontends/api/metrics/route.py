"""GET /metrics: what is known of the lab already, and one question to the array. Nothing here makes a node work."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated

from fastapi import APIRouter, Header
from fastapi.responses import Response
from prometheus_client.core import Metric
from prometheus_client.exposition import choose_encoder

from frontends.api.feed.watch import Lab, Watch
from frontends.api.metrics import emulator, product
from frontends.api.metrics.emulator import Tally
from orchestrator.observe.json_views import lun_use
from orchestrator.observe.snapshot import Snapshot


@dataclass(frozen=True, slots=True)
class Scrape:
    """Everything that is served of one moment, as prometheus-client encodes it. `counted`: what no look can tell."""

    snapshot: Snapshot | None = None
    counted: Sequence[Metric] = ()

    def collect(self) -> Iterator[Metric]:
        """All families, each once. A large cluster has tens of thousands of series: this is for a thread."""
        yield emulator.up(self.snapshot is not None)
        if self.snapshot is not None:
            yield from product.families(self.snapshot)
            yield from emulator.of_look(self.snapshot)
        yield from self.counted


class Exporter:
    """Keeps the counts of the lab that is watched."""

    def __init__(self, watch: Watch) -> None:
        self._watch = watch
        self._counted: tuple[Lab, Tally] | None = None

    async def scrape(self) -> Scrape:
        """What is known now."""
        lab = self._watch.lab
        if lab is None or lab.snapshot is None:
            return Scrape()
        if self._counted is None or self._counted[0] is not lab:
            self._counted = lab, Tally(lab.definition)
        tally, snapshot = self._counted[1], lab.snapshot
        conflicts = await lab.observer.conflicts()
        tally.read(lab.reel.facts, time.time_ns() // 1000, lab.reel.dropped)
        uses = {lun: lun_use(snapshot, lun) for lun in conflicts}
        return Scrape(snapshot, [*emulator.of_records(tally, snapshot.definition), *emulator.of_array(conflicts, uses)])


def router(watch: Watch) -> APIRouter:
    """The route, beside the API."""
    api = APIRouter()
    exporter = Exporter(watch)

    @api.get("/metrics", tags=["records"], response_class=Response)
    async def metrics(accept: Annotated[str, Header()] = "") -> Response:
        """The cluster as Prometheus reads it, under the names of windows_exporter and our own."""
        encode, media_type = choose_encoder(accept)
        return Response(await asyncio.to_thread(encode, await exporter.scrape()), media_type=media_type)

    return api
