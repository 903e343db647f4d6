"""The demo `postgres`: a real database loses no commit when its host dies, and no connection in a live migration."""

import time
from collections.abc import AsyncGenerator
from typing import Final

from model import operations as op
from model.values import replace
from orchestrator.clients.postgres import Writer
from orchestrator.images.postgres import PORT
from orchestrator.operate.faults import injection
from orchestrator.operate.operations import perform

from .outcomes import NO_CLUSTER, FaultOutcome
from .stage import HEALTHY_S, TAKEOVER_S, Stage, owner_in
from .steps import DemoStep, StepAnnouncement, detection_phrase

VM: Final = "DB"
COMMITS: Final = 200
"""The number of commits before and after each fault."""


def steps() -> tuple[DemoStep, ...]:
    """Return the steps of the demo."""
    demo = _Demo()
    return (
        DemoStep("A client connects to PostgreSQL", demo.connect),
        DemoStep("Its host dies", demo.kill_host),
        DemoStep("It is live-migrated", demo.migrate),
        DemoStep("Count the lost commits", demo.verify),
    )


class _Demo:
    _client: Writer

    async def connect(self, stage: Stage) -> AsyncGenerator[StepAnnouncement]:
        yield StepAnnouncement(
            "Connect",
            f"{VM} is Debian's Linux and PostgreSQL under QEMU, with its disk on a shared volume. An ordinary client "
            "(psycopg) commits one row after another, and remembers which commits were acknowledged.",
            "The guest has booted and passed its readiness probe, so the commits succeed.",
        )
        snapshot = await stage.hosts.until_healthy(HEALTHY_S)
        self._client = Writer((await stage.hosts.driver.addresses()).ports[VM][PORT])
        await stage.load.enter_async_context(self._client.writing())
        await self._client.commits(COMMITS)
        host = owner_in(snapshot, VM).name
        stage.narrator.note(f"{VM} runs on {host}, and has committed {COMMITS} rows at {self._client.address}.")

    async def kill_host(self, stage: Stage) -> AsyncGenerator[StepAnnouncement]:
        before, narrator = await stage.owner(VM), stage.narrator
        yield StepAnnouncement(
            f"Kill {before.name}",
            f"`hvc kill {before.name}` ends the host and its QEMU while the client commits.",
            f"The other hosts notice {detection_phrase(stage.hosts.driver.definition.properties)}. One of them boots "
            f"{VM} from the same disk, PostgreSQL replays its log, and the client reconnects to the same address.",
        )
        began = time.monotonic()
        async with stage.narrating():
            narrator.action((await injection.kill(stage.hosts.driver, before.name)).text)
            after = owner_in(await stage.hosts.until_online_after(VM, before.fencing_token, TAKEOVER_S), VM)
            await self._client.commits(COMMITS)
        gap_s = self._client.longest_gap_s(began)
        narrator.note(f"{VM} runs on {after.name}. The client waited {gap_s:.1f} s for its next commit.")
        stage.outcomes.append(FaultOutcome(f"{before.name} dies", VM, f"restarts {VM}", NO_CLUSTER, gap_s))
        narrator.note((await injection.start(stage.hosts.driver, before.name)).text)
        await stage.hosts.until_healthy(HEALTHY_S)

    async def migrate(self, stage: Stage) -> AsyncGenerator[StepAnnouncement]:
        yield StepAnnouncement(
            f"Move {VM}",
            f"`hvc move {VM}` copies the guest's memory to another host while the client commits.",
            "The guest does not reboot, and the client keeps its TCP connection.",
        )
        began, connections = time.monotonic(), self._client.connections
        async with stage.narrating():
            stage.narrator.action((await perform(stage.hosts, op.Move(VM))).text)
            await self._client.commits(COMMITS)
        gap_s = self._client.longest_gap_s(began)
        stage.narrator.check(
            self._client.connections == connections,
            f"the client kept its connection, and waited at most {gap_s:.1f} s for a commit",
            "the client had to reconnect",
        )
        stage.outcomes.append(FaultOutcome(f"{VM} is moved", VM, f"live-migrates {VM}", NO_CLUSTER, gap_s))

    async def verify(self, stage: Stage) -> AsyncGenerator[StepAnnouncement]:
        yield StepAnnouncement(
            "Count", "The client stops, and reads all rows back.", "Every acknowledged commit is there."
        )
        await stage.load.aclose()
        lost, acknowledged = len(await self._client.lost()), len(self._client.acknowledged)
        text = f"{lost} of {acknowledged} acknowledged commits are lost"
        stage.narrator.check(not lost, text, text)
        stage.outcomes = [replace(row, lost=f"{lost} commits" if lost else "none") for row in stage.outcomes]
