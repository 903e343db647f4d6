"""A driver that records its calls, for a lab with sites."""

import pytest

from model.cluster.vocabulary import NO_NODE
from model.lab import lab_file
from orchestrator.driver.driver import LabMember, StartMode
from orchestrator.driver.state import ProcessRole, ProcessState
from tests.orchestrator.driver.fake_links import FakeLinks

LAB = """
cluster = { name = "TWO", profile = "ws2022" }
node = [
  { name = "A1", site = "New York" },
  { name = "A2", site = "New York" },
  { name = "B", site = "Rome", rack = "R" },
]
witness = { kind = "file-share", site = "New York" }
san = { sites = "New York" }
"""


class RecordingDriver(FakeLinks):
    """Keeps the state and the cuts of each process. A dead node cannot be reached."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(lab_file.parse(LAB).definition("x"), monkeypatch)
        self.dead: set[str] = set()

    async def members(self) -> tuple[LabMember, ...]:
        ids = {node.name: node.id for node in self.definition.nodes}
        states = {True: ProcessState.DEAD, False: ProcessState.RUNNING}
        return tuple(
            LabMember(n, ProcessRole.NODE, states[n in self.dead], ids.get(n, NO_NODE))
            for n in ("A1", "A2", "B", "san", "witness")
        )

    async def kill(self, name: str) -> None:
        self.dead.add(name)

    async def start(self, name: str, how: StartMode = StartMode.NORMAL) -> None:
        self.dead.remove(name)
